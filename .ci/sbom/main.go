// Command sbom writes a CycloneDX bill of materials for Go binaries. It lists the modules that the linker recorded in
// them, not those that only appear in a go.mod file.
//
//	go run ./.ci/sbom VERSION PROGRAM...
package main

import (
	"cmp"
	"debug/buildinfo"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"strings"
)

type bom struct {
	Format     string      `json:"bomFormat"`
	Spec       string      `json:"specVersion"`
	Version    int         `json:"version"`
	Metadata   metadata    `json:"metadata"`
	Components []component `json:"components"`
}

type metadata struct {
	Component component `json:"component"`
}

type component struct {
	Type    string `json:"type"`
	Ref     string `json:"bom-ref"`
	Name    string `json:"name"`
	Version string `json:"version"`
	PURL    string `json:"purl"`
	Hashes  []hash `json:"hashes,omitempty"`
}

type hash struct {
	Algorithm string `json:"alg"`
	Content   string `json:"content"`
}

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: sbom VERSION PROGRAM...")
		os.Exit(2)
	}
	if err := run(os.Stdout, os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "sbom:", err)
		os.Exit(1)
	}
}

func run(out io.Writer, version string, programs []string) error {
	var all []component
	var self component
	for _, path := range programs {
		info, err := buildinfo.ReadFile(path)
		if err != nil {
			return err
		}
		// This repository's modules share one version, which the linker does not know until they are published.
		self = newComponent("application", strings.TrimSuffix(info.Main.Path, "/cmd"), "v"+version, "")
		all = append(all, newComponent("library", "std", strings.TrimPrefix(info.GoVersion, "go"), ""))
		for _, m := range info.Deps {
			if !strings.HasPrefix(m.Path+"/", self.Name+"/") {
				all = append(all, moduleComponent(m))
			}
		}
	}
	slices.SortFunc(all, func(a, b component) int { return cmp.Compare(a.Ref, b.Ref) })
	all = slices.CompactFunc(all, func(a, b component) bool { return a.Ref == b.Ref })
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	return encoder.Encode(bom{
		Format: "CycloneDX", Spec: "1.5", Version: 1, Metadata: metadata{Component: self}, Components: all,
	})
}

func moduleComponent(m *debug.Module) component {
	if m.Replace != nil {
		m = m.Replace
	}
	return newComponent("library", m.Path, m.Version, m.Sum)
}

// newComponent describes a module. sum is in go.sum format: "h1:" followed by a base64 SHA-256 hash.
func newComponent(kind, path, version, sum string) component {
	purl := "pkg:golang/" + path + "@" + strings.ReplaceAll(version, "+", "%2B")
	c := component{Type: kind, Ref: purl, Name: path, Version: version, PURL: purl}
	if raw, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(sum, "h1:")); err == nil && len(raw) > 0 {
		c.Hashes = []hash{{Algorithm: "SHA-256", Content: hex.EncodeToString(raw)}}
	}
	return c
}
