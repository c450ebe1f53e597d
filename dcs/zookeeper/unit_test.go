//make:ci

package zookeeper

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/pgregent/pgregent/dcs"
)

func TestPaths(t *testing.T) {
	s := &Store{prefix: escapePath("/service/a b%2F")}
	if s.prefix != "/service/a b%252F" {
		t.Errorf("the prefix is %q", s.prefix)
	}
	for key, want := range map[string]string{
		"leader": "leader", "members/pg1": "members/pg1", "per%cent": "per%25cent", "100%": "100%", "a%zz": "a%zz",
		".": "%2E", "a/..": "a/%2E%2E",
		"..x": "..x", "ü": "ü", "🙂": "%F0%9F%99%82", "a\x01": "a%01", "\xff": "%FF", "%\x01": "%%01",
	} {
		path, err := s.pathOf(key)
		if err != nil || path != s.prefix+"/"+want || s.keyOf(path) != key {
			t.Errorf("%q: %q, %v, and back %q; want %q", key, path, err, s.keyOf(path), want)
		}
	}
	for _, key := range []string{"a//b", "a/"} {
		if _, err := s.pathOf(key); !errors.Is(err, dcs.ErrMalformed) {
			t.Errorf("%q: %v", key, err)
		}
	}
}

func FuzzPaths(f *testing.F) {
	f.Add("members/%41\x00🙂")
	f.Fuzz(func(t *testing.T, key string) {
		s := &Store{prefix: "/p"}
		path, err := s.pathOf(key)
		if err == nil && s.keyOf(path) != key {
			t.Errorf("%q: %q, and back %q", key, path, s.keyOf(path))
		}
	})
}

func TestWrongConfig(t *testing.T) {
	good := Config{Prefix: "/service/x", Hosts: []string{"a"}}
	if got, err := good.normalize(); err != nil || !slices.Equal(got.Hosts, []string{"a:2181"}) {
		t.Errorf("%v, %v", got.Hosts, err)
	}
	for want, change := range map[string]func(*Config){
		"the prefix is empty":     func(c *Config) { c.Prefix = "" },
		"does not begin with '/'": func(c *Config) { c.Prefix = "x" },
		"no host is configured":   func(c *Config) { c.Hosts = nil },
		"the port is \"x\"":       func(c *Config) { c.Hosts = []string{"a:x"} },
		"the host is missing":     func(c *Config) { c.Hosts = []string{":1"} },
		"permission \"SWIM\"":     func(c *Config) { c.SetACLs = map[string][]string{"CN=x": {"SWIM"}} },
		"has no permission":       func(c *Config) { c.SetACLs = map[string][]string{"CN=x": nil} },
		"auth_data: a scheme":     func(c *Config) { c.AuthData = map[string]string{"digest": ""} },
		"cacert: open":            func(c *Config) { c.UseSSL, c.CACert = true, "/none" },
		"cert is empty; set both": func(c *Config) { c.UseSSL, c.Key = true, "/none" },
		"cert: open":              func(c *Config) { c.UseSSL, c.Cert = true, "/none" },
	} {
		c := good
		change(&c)
		if _, err := Open(context.Background(), c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want it to contain %q", err, want)
		}
	}
}

func TestACLForms(t *testing.T) {
	got, err := Config{SetACLs: map[string][]string{"CN=pg1": {"CREATE", "READ"}, "digest:u:h": {"all"}}}.acls()
	want := []zk.ACL{{Perms: zk.PermCreate | zk.PermRead, Scheme: "x509", ID: "CN=pg1"},
		{Perms: zk.PermAll, Scheme: "digest", ID: "u:h"}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%v, %v; want %v", got, err, want)
	}
}

func TestHosts(t *testing.T) {
	got, err := splitHosts([]string{"a, b:1", "::1", "[::2]:3", ""}, 2181)
	if want := []string{"a:2181", "b:1", "[::1]:2181", "[::2]:3"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
}

// TestKinds checks how a Commit classifies the library's errors.
func TestKinds(t *testing.T) {
	s := &Store{lastErrByHost: map[string]error{}}
	ctx := context.Background()
	newLink := func() *zkClient {
		l := &zkClient{}
		l.ctx, l.stop = context.WithCancelCause(ctx)
		return l
	}
	for _, err := range []error{zk.ErrConnectionClosed, zk.ErrClosing, zk.ErrNoServer, zk.ErrSessionMoved,
		fmt.Errorf("x: %w", errTimeout)} {
		if !isNoResponse(err) || !isRetryable(err) {
			t.Errorf("%v is not classified as a lost connection", err)
		}
	}
	for _, err := range []error{zk.ErrBadVersion, zk.ErrNodeExists, zk.ErrNoNode, zk.ErrNotEmpty, zk.ErrNoAuth} {
		if isNoResponse(err) || isRetryable(err) {
			t.Errorf("%v is classified as a lost connection", err)
		}
		if !isRejection(err) {
			t.Errorf("%v is not classified as a rejection", err)
		}
	}
	for _, err := range []error{zk.ErrAPIError, zk.ErrShortBuffer, errors.New("unknown error: -7"),
		errors.New("1 answers to 2 operations")} {
		if isRejection(err) {
			t.Errorf("%v is classified as a rejection", err)
		}
	}
	w := &pendingCommit{store: s, session: &session{}}
	l := newLink()
	if err := w.handleError(ctx, l, zk.ErrSessionExpired); !errors.Is(err, dcs.ErrSessionLost) || l.ctx.Err() == nil {
		t.Errorf("an expired session: %v", err)
	}
	w.session = nil
	if err := w.handleError(ctx, newLink(), zk.ErrSessionExpired); err != nil {
		t.Errorf("the expired session of the shared connection, which holds nothing: %v", err)
	}
	if err := w.handleError(ctx, newLink(), zk.ErrNoAuth); !errors.Is(err, zk.ErrNoAuth) || errors.Is(err, dcs.ErrUnknown) {
		t.Errorf("no permission: %v", err)
	}
	if err := w.finalError(dcs.ErrConflict); !errors.Is(err, dcs.ErrConflict) {
		t.Errorf("a rejection: %v", err)
	}
	w.unknownCause = zk.ErrConnectionClosed
	for _, err := range []error{dcs.ErrConflict, dcs.ErrSessionLost, context.DeadlineExceeded} {
		got := w.finalError(err)
		if !errors.Is(got, dcs.ErrUnknown) || errors.Is(got, dcs.ErrConflict) || errors.Is(got, dcs.ErrSessionLost) {
			t.Errorf("%v after an attempt that may have been applied: %v", err, got)
		}
	}
}

// Every message header is parsed, however the stream is fragmented.
func TestWire(t *testing.T) {
	message := func(length int, rest ...byte) []byte {
		b := append([]byte{0, 0, byte(length >> 8), byte(length)}, rest...)
		return append(b, make([]byte, 4+length-len(b))...)
	}
	stream := slices.Concat(
		message(36, 0, 0, 0, 0, 0, 0, 0x0f, 0xa0, 0, 0, 0, 0, 0, 0, 0, 7), message(16, 0, 0, 0, 1),
		message(300, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 1, 44), message(16, 0xff, 0xff, 0xff, 0xfe, 1),
		message(16, 0, 0, 0, 9))
	for _, size := range []int{1, 3, 4, 16, 20, 21, len(stream)} {
		var ttl time.Duration
		var id int64
		closed := 0
		w := &headerInspectingConn{onHandshake: func(d time.Duration, session int64) {
			ttl, id = d, session
		}, onCloseAck: func() { closed++ }, closeSent: true, closeXid: 9}
		for part := range slices.Chunk(stream, size) {
			w.scanMessages(part)
		}
		if ttl != 4*time.Second || id != 7 || closed != 1 || w.zxid != 300 {
			t.Errorf("in pieces of %d: ttl %v, session %d, closed %d times", size, ttl, id, closed)
		}
	}
}

func TestDecrypt(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	der := x509.MarshalPKCS1PrivateKey(key)
	//nolint:staticcheck // Deprecated, but needed: see pemkey.Decrypt
	block, err := x509.EncryptPEMBlock(rand.Reader, "RSA PRIVATE KEY", der, []byte("canary"), x509.PEMCipherAES256)
	if err != nil {
		t.Fatal(err)
	}
	text := pem.EncodeToMemory(block)
	plain, err := decryptPEMKey(text, "canary")
	if b, _ := pem.Decode(plain); err != nil || b == nil || !slices.Equal(b.Bytes, der) {
		t.Errorf("decrypt: %v", err)
	}
	for password, want := range map[string]string{"": "key_password is empty", "wrong": "cannot decrypt the key"} {
		if _, err := decryptPEMKey(text, password); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with %q: %v, want %q", password, err, want)
		}
	}
	if _, err := decryptPEMKey(pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY"}), "x"); err == nil {
		t.Error("an encrypted PKCS #8 key was treated as unencrypted")
	}
}
