package settings_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgregent/pgregent/dcs/internal/settings"
	"github.com/pgregent/pgregent/internal/testing/testserver/certs"
)

func TestCheckPrefix(t *testing.T) {
	for prefix, good := range map[string]bool{"/service/orders": true, "/x": true, "": false, "x": false, "/": false,
		"/x/": false, "/x//y": false} {
		if err := settings.CheckPrefix(prefix); (err == nil) != good ||
			err != nil && !strings.Contains(err.Error(), "must be /namespace/scope") {
			t.Errorf("%q: %v", prefix, err)
		}
	}
}

func TestSplitHostPort(t *testing.T) {
	for text, want := range map[string]string{
		"a": "a 7", "a:1": "a 1", "::1": "::1 7", "[::1]": "::1 7", "[::1]:2": "::1 2", "10.0.0.1:3": "10.0.0.1 3",
		"a:0": "", "a:65536": "", "a:x": "", "a:": "", "a:1:2": "",
	} {
		host, port, err := settings.SplitHostPort(text, 7)
		if got := strings.TrimSpace(host + " " + port); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v, want %q", text, got, err, want)
		}
	}
}

// The certificate is read for each connection, so a renewal needs no restart. Errors are reported immediately and name
// the files.
func TestTLS(t *testing.T) {
	dir := t.TempDir()
	bad := filepath.Join(dir, "bad")
	if err := os.WriteFile(bad, []byte("no PEM"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, f := range []settings.TLSFiles{{CACert: dir + "/none"}, {CACert: bad}, {Key: bad}, {Cert: dir + "/none"},
		{Cert: bad}} {
		_, err := settings.NewTLSConfig(f)
		if !errors.Is(err, settings.ErrTLSFiles) || !strings.Contains(err.Error(), dir) {
			t.Errorf("%+v: %v", f, err)
		}
	}
	one, two := certs.New(t), certs.New(t)
	one.IssueClientCert("client")
	two.IssueClientCert("client")
	file := filepath.Join(dir, "client.pem")
	copyOf := func(name string) {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	copyOf(one.File("client.pem"))
	c, err := settings.NewTLSConfig(settings.TLSFiles{CACert: one.File("ca.crt"), Cert: file})
	if err != nil {
		t.Fatal(err)
	}
	before, err := c.GetClientCertificate(nil)
	if err != nil {
		t.Fatal(err)
	}
	copyOf(two.File("client.pem"))
	if after, err := c.GetClientCertificate(nil); err != nil ||
		bytes.Equal(before.Certificate[0], after.Certificate[0]) {
		t.Errorf("the renewed certificate is not used (%v)", err)
	}
}
