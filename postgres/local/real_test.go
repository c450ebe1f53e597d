//go:build linux

package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/wal"
)

// TestControlFile compares what is read from pg_control with what pg_controldata prints, for each version.
//
//make:test
func TestControlFile(t *testing.T) {
	for _, major := range pgtest.Versions() {
		t.Run(major, func(t *testing.T) {
			r := newRig(t, major, func(c *Config) {
				c.InitdbOptions = append(c.InitdbOptions, "data-checksums", "wal-segsize=1")
			}).primary()
			r.proc.Stop(syscall.SIGINT)
			cmd := exec.Command(filepath.Join(r.cfg.BinDir, "pg_controldata"), r.cfg.DataDir)
			cmd.Env = append(os.Environ(), "LC_ALL=C")
			out, err := cmd.Output()
			r.must(err)
			printed := map[string]string{}
			for line := range strings.Lines(string(out)) {
				name, value, _ := strings.Cut(line, ":")
				printed[name] = strings.TrimSpace(value)
				if lsn, err := wal.ParseLSN(printed[name]); err == nil {
					printed[name] = lsn.String() // PostgreSQL 19 writes leading zeros
				}
			}
			c, err := datadir.ReadControl(r.cfg.DataDir)
			r.must(err)
			for name, value := range map[string]string{
				"Database system identifier": c.SystemID, "Database cluster state": string(c.State),
				"Latest checkpoint location":         c.Checkpoint.LSN.String(),
				"Latest checkpoint's REDO location":  c.Redo.String(),
				"Latest checkpoint's TimeLineID":     fmt.Sprint(c.Checkpoint.Timeline),
				"Minimum recovery ending location":   c.MinRecovery.LSN.String(),
				"Min recovery ending loc's timeline": fmt.Sprint(c.MinRecovery.Timeline),
				"wal_log_hints setting":              map[bool]string{true: "on", false: "off"}[c.WALLogHints],
				"Data page checksum version":         map[bool]string{true: "1", false: "0"}[c.DataChecksums],
				"max_connections setting":            fmt.Sprint(c.Settings["max_connections"]),
				"max_worker_processes setting":       fmt.Sprint(c.Settings["max_worker_processes"]),
				"max_wal_senders setting":            fmt.Sprint(c.Settings["max_wal_senders"]),
				"max_prepared_xacts setting":         fmt.Sprint(c.Settings["max_prepared_transactions"]),
				"max_locks_per_xact setting":         fmt.Sprint(c.Settings["max_locks_per_transaction"]),
				"Bytes per WAL segment":              fmt.Sprint(c.SegmentSize),
			} {
				if printed[name] != value {
					t.Errorf("%s: %q, pg_controldata prints %q", name, value, printed[name])
				}
			}
			data, err := os.ReadFile(r.dir.Join("global", "pg_control"))
			r.must(err)
			data[100] ^= 1
			if _, err := datadir.ParseControl(data); err == nil || !strings.Contains(err.Error(), "checksum mismatch") {
				t.Errorf("a damaged pg_control: %v", err)
			}
		})
	}
}

// TestMarkers checks that an interrupted operation is never reported as ready (hazards D3, D5), and that a clone fixes
// it.
func TestMarkers(t *testing.T) {
	source := newRig(t, "15", nil).primary()
	r := newRig(t, "15", nil)
	ctx := t.Context()
	r.must(r.Clone(ctx, source.source(), nil))
	if _, err := r.Configure(ctx, r.settings(), postgres.RoleReplica, postgres.Upstream{}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{datadir.RewindMarker, datadir.CloneMarker} {
		r.must(r.dir.WriteMarker(name, "test"))
		st := r.Observe(ctx)
		if st.Data != postgres.DataInterrupted || st.DataErr == "" || st.Control.SystemID == "" {
			t.Errorf("with marker %s: %+v", name, st)
		}
		if _, err := r.Command(ctx, postgres.RoleReplica); !errors.Is(err, postgres.ErrDataDir) {
			t.Errorf("with marker %s a server may be started: %v", name, err)
		}
		if err := r.Rewind(ctx, source.source(), nil); !errors.Is(err, postgres.ErrRewindImpossible) {
			t.Errorf("with marker %s: rewind: %v", name, err)
		}
		r.must(os.MkdirAll(r.cfg.DataDir+".new-0123456789ab", 0o700)) // as a killed process leaves it
		r.must(os.WriteFile(filepath.Join(r.cfg.StateDir, "pgpass-left"), nil, 0o600))
		r.must(r.Clone(ctx, source.source(), nil))
		if st := r.Observe(ctx); st.Data != postgres.DataReady {
			t.Errorf("after a clone: %v %s", st.Data, st.DataErr)
		}
		if fsutil.Exists(r.cfg.DataDir+".new-0123456789ab") || fsutil.Exists(filepath.Join(r.cfg.StateDir, "pgpass-left")) {
			t.Error("an unfinished directory or a password file was left")
		}
	}
	// An empty directory on a member that had data indicates a missing mount, not a new member (hazard D2).
	r.must(os.RemoveAll(r.cfg.DataDir))
	if err := r.Initdb(ctx, nil); !errors.Is(err, postgres.ErrDataDir) || !strings.Contains(err.Error(), "mounted") {
		t.Errorf("initdb over existing data: %v", err)
	}
	r.must(r.Clone(ctx, source.source(), nil))
}

// TestInvalidDirectories checks that an unreadable data directory is reported in one sentence and never modified.
func TestInvalidDirectories(t *testing.T) {
	r := newRig(t, "15", nil)
	r.must(os.Mkdir(r.cfg.DataDir, 0o700))
	file := r.dir.Join("somebody's")
	r.must(os.WriteFile(file, nil, 0o600))
	if st := r.Observe(t.Context()); st.Data != postgres.DataInvalid ||
		!strings.Contains(st.DataErr, "not a valid PostgreSQL data directory") {
		t.Errorf("a directory with unrelated files: %v %q", st.Data, st.DataErr)
	}
	if err := r.Initdb(t.Context(), nil); !errors.Is(err, postgres.ErrDataDir) || !fsutil.Exists(file) {
		t.Errorf("initdb: %v", err)
	}
	r.must(os.WriteFile(r.dir.Join("PG_VERSION"), []byte("15\n"), 0o600))
	r.must(os.MkdirAll(r.dir.Join("global"), 0o700))
	r.must(os.WriteFile(r.dir.Join("global", "pg_control"), []byte("short"), 0o600))
	if st := r.Observe(t.Context()); st.Data != postgres.DataInvalid || !strings.Contains(st.DataErr, "pg_control") {
		t.Errorf("a short pg_control: %v %q", st.Data, st.DataErr)
	}
	r.must(os.Chmod(r.dir.Join("global"), 0))
	if st := r.Observe(t.Context()); st.Data != postgres.DataUnknown || st.DataErr == "" {
		t.Errorf("an unreadable directory: %v %q", st.Data, st.DataErr)
	}
	r.must(os.Chmod(r.dir.Join("global"), 0o700))
}

// TestStuckStorage checks that a hung read blocks neither an observation beyond its context nor later observations.
func TestStuckStorage(t *testing.T) {
	r := newRig(t, "15", nil)
	r.must(os.Mkdir(r.cfg.DataDir, 0o700))
	pipe := r.dir.Join("PG_VERSION")
	r.must(syscall.Mkfifo(pipe, 0o600)) // opening it waits for a writer
	var all sync.WaitGroup
	for range 5 {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			begin := time.Now()
			st := r.Observe(ctx)
			if took := time.Since(begin); took > time.Second || st.Data != postgres.DataUnknown ||
				!strings.Contains(st.DataErr, "timed out") {
				t.Errorf("Observe took %v and reported %v %q", took, st.Data, st.DataErr)
			}
		})
	}
	all.Wait()
	// The storage recovers.
	r.must(os.Rename(pipe, r.dir.Join("pipe")))
	r.must(os.WriteFile(pipe, []byte("15\n"), 0o600))
	f, err := os.OpenFile(r.dir.Join("pipe"), os.O_WRONLY, 0)
	r.must(err)
	r.must(f.Close())
	if st := r.Observe(t.Context()); st.Data != postgres.DataInvalid {
		t.Errorf("after the storage recovered, Observe reports %v %q", st.Data, st.DataErr)
	}
}

// TestOtherServer checks that a different server at the local address is not mistaken for the local one.
func TestOtherServer(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", func(c *Config) { c.Listen = a.cfg.Listen })
	st := b.Observe(t.Context())
	if st.Responding || !errors.Is(st.Err, pgclient.ErrWrongServer) {
		t.Errorf("status with a foreign server: %+v", st)
	}
	if err := b.Promote(t.Context(), "", 0); err == nil {
		t.Error("a foreign server was promoted")
	}
}

// TestPendingRestart checks that the old and new values are reported.
func TestPendingRestart(t *testing.T) {
	r := newRig(t, "15", nil).primary()
	s := r.settings()
	s.Parameters["max_connections"], s.Parameters["shared_buffers"] = "77", "32MB"
	done, err := r.Configure(t.Context(), s, postgres.RolePrimary, postgres.Upstream{})
	if err != nil || !done.Changed {
		t.Fatal(done, err)
	}
	deadline := time.Now().Add(10 * time.Second)
	for {
		got := r.Observe(t.Context()).PendingRestart
		want := map[string]postgres.Change{"max_connections": {Old: "100", New: "77"},
			"shared_buffers": {Old: "16MB", New: "32MB"}}
		if fmt.Sprint(got) == fmt.Sprint(want) {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("pending restart: %v, want %v", got, want)
		}
		<-time.After(10 * time.Millisecond)
	}
}

// TestCanary checks that bootstrap, clone and rewind expose no password in an argument, an environment, a log or a file
// that others can read (hazard E2).
func TestCanary(t *testing.T) {
	secret := regexp.MustCompile(`canary-47\d\d`)
	stop := make(chan struct{})
	var watch sync.WaitGroup
	watch.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
			}
			paths, _ := filepath.Glob("/proc/[0-9]*/cmdline")
			for _, path := range paths {
				for _, p := range []string{path, filepath.Join(filepath.Dir(path), "environ")} {
					if data, err := os.ReadFile(p); err == nil && secret.Match(data) {
						t.Errorf("%s contains a password: %q", p, data)
						return
					}
				}
			}
		}
	})
	a := newRig(t, "15", func(c *Config) { c.PostBootstrap = "sh -c 'test -r \"$PGPASSFILE\" && test \"$0\" != \"\"'" })
	r := a.settings
	loud := func() postgres.Settings {
		s := r()
		s.Parameters["log_statement"], s.Parameters["log_min_duration_statement"] = "all", "0"
		return s
	}
	a.must(a.Initdb(t.Context(), nil))
	a.start(postgres.RolePrimary, loud(), postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	b := newRig(t, "15", nil)
	b.must(b.Clone(t.Context(), a.source(), nil))
	b.start(postgres.RoleReplica, loud(), postgres.Upstream{Name: "a", Host: "127.0.0.1", Port: a.port})
	close(stop)
	watch.Wait()
	if secret.MatchString(a.proc.Log() + b.proc.Log()) {
		t.Error("the server log contains a password")
	}
	for _, x := range []*rig{a, b} {
		err := filepath.WalkDir(filepath.Dir(x.cfg.DataDir), func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			data, err := os.ReadFile(path)
			if err == nil && secret.Match(data) && path != x.cfg.PGPass {
				t.Errorf("%s contains a password", path)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
}
