//go:build linux

//make:ci

package local

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// valid returns a configuration that Open accepts, in a temporary directory.
func valid(t *testing.T) Config {
	t.Helper()
	dir := t.TempDir()
	return Config{
		Name: "a", Scope: "c", DataDir: filepath.Join(dir, "data"), PGPass: filepath.Join(dir, "pgpass"),
		Listen: "127.0.0.1:5432",
		BinDir: postgrestest.BinDir(t, "15"), Superuser: Credentials{Username: "admin", Password: "p"},
		Replication: Credentials{Username: "repl", Password: "q"},
		Log:         slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
}

func TestOpenRefuses(t *testing.T) {
	cases := []struct {
		name   string
		change func(*Config)
		want   []string // parts of the error
	}{
		{"no name", func(c *Config) { c.Name = "" }, []string{"Name is empty"}},
		{"no scope", func(c *Config) { c.Scope = "" }, []string{"Scope is empty"}},
		{"line break in name", func(c *Config) { c.Name = "a\nb" }, []string{"Name", "control character"}},
		{"relative data directory", func(c *Config) { c.DataDir = "data" }, []string{"DataDir", "absolute"}},
		{"no data directory", func(c *Config) { c.DataDir = "" }, []string{"DataDir is empty"}},
		{"root as data directory", func(c *Config) { c.DataDir = "/" }, []string{"DataDir"}},
		{"state inside data", func(c *Config) {
			c.StateDir = c.DataDir + "/x"
		}, []string{"StateDir", "inside DataDir"}},
		{"passwords inside data", func(c *Config) {
			c.PGPass = c.DataDir + "/pgpass"
		}, []string{"PGPass", "inside DataDir"}},
		{"pgpass is a directory", func(c *Config) {
			c.PGPass = filepath.Dir(c.DataDir)
		}, []string{"PGPass", "not a regular file"}},
		{"no superuser", func(c *Config) { c.Superuser = Credentials{} }, []string{"Superuser.Username is empty"}},
		{"no password", func(c *Config) {
			c.Replication.Password = ""
		}, []string{"Replication.Password is empty", "NoPassword"}},
		{"password and no password", func(c *Config) {
			c.Replication.NoPassword = true
		}, []string{"Replication", "set only one"}},
		{"line break in password", func(c *Config) {
			c.Superuser.Password = "a\nb"
		}, []string{"Superuser", "line break"}},
		{"one user, two passwords", func(c *Config) {
			c.Replication.Username = "admin"
		}, []string{"different passwords"}},
		{"rewind without name", func(c *Config) { c.Rewind.Password = "x" }, []string{"Rewind.Username is empty"}},
		{"rewind with another password", func(c *Config) {
			c.Rewind = Credentials{Username: "admin", Password: "x"}
		}, []string{"Rewind"}},
		{"initdb option", func(c *Config) {
			c.InitdbOptions = []string{"pgdata=/x"}
		}, []string{"InitdbOptions", "pgdata"}},
		{"initdb option with dashes", func(c *Config) {
			c.InitdbOptions = []string{"--pwfile=/x"}
		}, []string{"InitdbOptions", "pwfile"}},
		{"initdb short option", func(c *Config) {
			c.InitdbOptions = []string{"-D", "x"}
		}, []string{"InitdbOptions", "long name"}},
		{"basebackup option", func(c *Config) {
			c.BasebackupOptions = []string{"format=t"}
		}, []string{"BasebackupOptions", "format"}},
		{"basebackup compression", func(c *Config) {
			c.BasebackupOptions = []string{"compress=gzip"}
		}, []string{"BasebackupOptions", "compress"}},
		{"rewind option", func(c *Config) {
			c.RewindOptions = []string{"dry-run"}
		}, []string{"RewindOptions", "dry-run"}},
		{"no listen", func(c *Config) { c.Listen = "" }, []string{"Listen is empty"}},
		{"bad port", func(c *Config) { c.Listen = "x:99999" }, []string{"Listen", "port"}},
		{"connect without port", func(c *Config) { c.Connect = "x" }, []string{"Connect"}},
		{"verify", func(c *Config) { c.VerifyBackup = "maybe" }, []string{"VerifyBackup"}},
		{"no programs", func(c *Config) { c.BinDir = t.TempDir() }, []string{"BinDir", "does not contain postgres"}},
		{"unknown program", func(c *Config) {
			c.BinNames = map[string]string{"psql": "x"}
		}, []string{"BinNames", "psql"}},
		{"renamed program is missing", func(c *Config) {
			c.BinNames = map[string]string{"pg_rewind": "nope"}
		}, []string{"nope"}},
		{"data directory is a file", func(c *Config) {
			c.DataDir = c.BinDir + "/postgres"
		}, []string{"not a directory"}},
		{"data directory of another user", func(c *Config) {
			c.DataDir, c.StateDir = "/etc", t.TempDir()
		}, []string{"DataDir /etc is owned by uid 0"}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			cfg := valid(t)
			c.change(&cfg)
			_, err := Open(cfg)
			if err == nil {
				t.Fatal("Open succeeded")
			}
			for _, part := range c.want {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("%v\ndoes not contain %q", err, part)
				}
			}
		})
	}
}

func TestOpenRefusesOtherVersion(t *testing.T) {
	cfg := valid(t)
	if err := os.Mkdir(cfg.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(cfg.DataDir, "PG_VERSION"), []byte("14\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(cfg); err == nil || !strings.Contains(err.Error(), "PostgreSQL 14") {
		t.Errorf("a directory of another version: %v", err)
	}
}

// TestConnect checks that Open fails unless the advertised address is usable by other members.
func TestConnect(t *testing.T) {
	for listen, want := range map[string]string{
		"127.0.0.1:5433": "localhost:5433", "localhost": "localhost:5432", "[::1]:5433": "[::1]:5433",
		"10.0.0.5:5433": "10.0.0.5:5433", "127.0.0.1,10.0.0.5:5433": "10.0.0.5:5433", "*,db1:5433": "db1:5433",
		"0.0.0.0:5432": "", "*": "", "*:5432": "", "::": "", "[::]:5432": "", "127.0.0.1,*:5432": "", "5432": "",
	} {
		c := Config{Listen: listen}
		err := checkAddresses(&c)
		if (err == nil) != (want != "") || c.Connect != want {
			t.Errorf("Listen %q: Connect is %q, want %q: %v", listen, c.Connect, want, err)
		}
		if err != nil && !strings.Contains(err.Error(), "Config.Listen") {
			t.Errorf("Listen %q: the error does not name the field: %v", listen, err)
		}
	}
	c := Config{Listen: "*:5432", Connect: "10.0.0.5:5432"}
	if err := checkAddresses(&c); err != nil || c.Connect != "10.0.0.5:5432" {
		t.Errorf("with Connect: %q %v", c.Connect, err)
	}
}

func TestParseBool(t *testing.T) {
	for in, want := range map[string]string{"on": "t", "ON": "t", "true": "t", "yes": "t", "1": "t", "tr": "t",
		"of": "f", "no": "f", "f": "f", "0": "f", "o": "", "": "", "2": "", "onn": "", "maybe": ""} {
		value, ok := postgres.ParseBool(in)
		got := map[bool]string{true: "t", false: "f"}[value]
		if !ok {
			got = ""
		}
		if got != want {
			t.Errorf("%q is %q, want %q", in, got, want)
		}
	}
}

func TestCredentialsHidePassword(t *testing.T) {
	a := Credentials{Username: "u", Password: "secret42", SSLPassword: "secret42"}
	var b strings.Builder
	slog.New(slog.NewTextHandler(&b, nil)).Info("x", "account", a, "value", slog.AnyValue(a))
	for _, text := range []string{a.String(), a.GoString(), b.String()} {
		if strings.Contains(text, "secret42") {
			t.Errorf("%s", text)
		}
	}
}

// A timeline's history is read again after a server restart, because a clone may have brought a different promotion
// with the same number (hazard B10).
func TestHistoryAfterACopy(t *testing.T) {
	s, err := Open(valid(t))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	dir := filepath.Join(s.cfg.DataDir, "pg_wal")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	write := func(lsn string) {
		if err := os.WriteFile(filepath.Join(dir, "00000002.history"),
			[]byte("1\t"+lsn+"\tno recovery target specified\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	start := time.Unix(1_800_000_000, 0)
	begins := func(start time.Time) string {
		at, _ := s.observer.timelineHistory(t.Context(), s, start, 2).StartLSN(2)
		return at.String()
	}
	write("0/3000100")
	if got := begins(start); got != "0/3000100" {
		t.Errorf("timeline 2 begins at %s", got)
	}
	write("0/5000200")
	if got := begins(start); got != "0/3000100" {
		t.Errorf("timeline 2 begins at %s: the history was read again", got)
	}
	if got := begins(start.Add(time.Second)); got != "0/5000200" {
		t.Errorf("after the next start timeline 2 begins at %s", got)
	}
}
