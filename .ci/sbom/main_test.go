package main

import (
	"bytes"
	"encoding/json"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
)

func TestSBOMNamesLinkedModules(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := run(&out, "1.2.3", []string{self, self}); err != nil {
		t.Fatal(err)
	}
	var b bom
	if err := json.Unmarshal(out.Bytes(), &b); err != nil {
		t.Fatal(err)
	}
	if got := b.Metadata.Component.PURL; got != "pkg:golang/github.com/pgregent/pgregent@v1.2.3" {
		t.Errorf("the program is %s", got)
	}
	if len(b.Components) != 1 || !strings.HasPrefix(runtime.Version(), "go"+b.Components[0].Version) {
		t.Errorf("want the standard library exactly once, got: %+v", b.Components)
	}
}

func TestSBOMNamesReplacementModule(t *testing.T) {
	got := moduleComponent(&debug.Module{Path: "example.org/a", Version: "v1.0.0", Replace: &debug.Module{
		Path: "example.org/b", Version: "v2.0.0+incompatible", Sum: "h1:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="}})
	if got.PURL != "pkg:golang/example.org/b@v2.0.0%2Bincompatible" {
		t.Errorf("purl %s", got.PURL)
	}
	if len(got.Hashes) != 1 || got.Hashes[0].Content != "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f" {
		t.Errorf("hashes %+v", got.Hashes)
	}
}
