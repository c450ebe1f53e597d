//go:build linux

package local

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/clone"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// locked makes the entries of dir impossible to rename, like mount points.
func locked(t *testing.T, dir string) {
	t.Helper()
	if err := os.Chmod(dir, 0o500); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Chmod(dir, 0o700) })
}

// A data directory and a WAL directory that cannot be renamed are still cloned, and keep their old contents inside.
func TestCloneInFixedDirectories(t *testing.T) {
	a := newRig(t, postgrestest.NewestVersion(), nil).primary()
	outer, state := t.TempDir(), t.TempDir()
	data, wal := filepath.Join(outer, "data"), filepath.Join(outer, "wal")
	a.must(os.Mkdir(data, 0o700))
	a.must(os.Mkdir(wal, 0o700))
	locked(t, outer)
	b := newRig(t, postgrestest.NewestVersion(), func(c *Config) {
		c.DataDir, c.StateDir, c.BasebackupOptions = data, filepath.Join(state, "state"), []string{"waldir=" + wal}
	})
	b.follow(a)
	b.must(os.WriteFile(b.dir.Join("of-the-first-copy"), nil, 0o600))
	for range 2 { // the second clone must delete an earlier copy
		a.sql("CREATE TABLE IF NOT EXISTS public.t AS SELECT 1 AS i")
		b.must(b.CheckClone(t.Context(), a.source())) // while it runs
		b.proc.Stop(syscall.SIGINT)
		b.follow(a)
		if got := b.sql("SELECT count(*) FROM public.t"); got != "1" {
			t.Errorf("the clone has %s rows", got)
		}
		if to, err := os.Readlink(b.dir.Join("pg_wal")); err != nil || to != wal {
			t.Errorf("pg_wal points to %q, %v", to, err)
		}
		if to, err := os.Readlink(b.dir.Join(clone.InnerOldDir, "pg_wal")); err != nil || to != filepath.Join(wal, clone.InnerOldDir) {
			t.Errorf("pg_wal of the previous clone points to %q, %v", to, err)
		}
		if fsutil.Exists(b.dir.Join(clone.InnerStagingDir)) || fsutil.Exists(b.dir.Join("of-the-first-copy")) ||
			!fsutil.Exists(filepath.Join(wal, clone.InnerOldDir, "archive_status")) {
			t.Error("old and new are mixed")
		}
	}
}

// pg_rewind deletes the contents that a reinitialization has kept inside a directory, so they are preserved first.
func TestRewindPreservesEarlierCopy(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	b.proc.Stop(syscall.SIGINT)
	a.sql("CREATE TABLE public.lost AS SELECT 1 AS i")
	a.proc.Kill()
	earlier := []string{filepath.Join(clone.InnerOldDir, "base", "1"), filepath.Join("pg_wal", clone.InnerOldDir, "segment")}
	for _, path := range earlier {
		a.must(os.MkdirAll(filepath.Dir(a.dir.Join(path)), 0o700))
		a.must(os.WriteFile(a.dir.Join(path), []byte("old"), 0o600))
	}
	b.start(postgres.RoleReplica, b.settings(), postgres.Upstream{})
	b.must(b.Promote(t.Context(), "", 0))
	b.must(b.Checkpoint(t.Context()))
	a.must(a.Rewind(t.Context(), b.source(), nil))
	for _, path := range earlier {
		if found, _ := filepath.Glob(filepath.Join(a.dir.StateDir, "rewound", "*", path)); len(found) != 1 {
			t.Errorf("%s was not preserved", path)
		}
	}
}

// CheckClone names a missing prerequisite before anything is stopped.
func TestCheckClone(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	other := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	refused := func(what, want string, from *rig) {
		t.Helper()
		if err := b.CheckClone(t.Context(), from.source()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", what, err)
		}
	}
	b.must(b.CheckClone(t.Context(), a.source()))
	refused("another cluster", "belongs to another cluster", other)
	restore := b.client.OverrideCredentials(pgclient.Replication, pgclient.Credentials{Username: b.cfg.Replication.Username, Password: "wrong"})
	refused("a wrong password", "password authentication failed", a)
	restore()
	program := b.programs.Paths()["pg_basebackup"]
	b.programs.Paths()["pg_basebackup"] = "/nonexistent/pg_basebackup"
	refused("no program", "cannot run pg_basebackup", a)
	b.programs.Paths()["pg_basebackup"] = program
	space := t.TempDir()
	at := filepath.Join(space, "ts")
	b.must(os.Mkdir(at, 0o700))
	a.sql("CREATE TABLESPACE ts LOCATION '" + at + "'")
	b.waitRows(a) // this restores the directory's permissions
	locked(t, at)
	refused("a tablespace that cannot be written", at+" is not writable", a)
	a.proc.Stop(syscall.SIGINT)
	refused("no source", "refused", a)
	if !b.Observe(t.Context()).Responding {
		t.Error("the replica is no longer running")
	}
}

// A failed bootstrap empties a directory that cannot be renamed, so that the next one can start.
func TestAbandonUnmovableDir(t *testing.T) {
	outer := t.TempDir()
	data := filepath.Join(outer, "data")
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	locked(t, outer)
	r := newRig(t, "15", func(c *Config) { c.DataDir, c.StateDir = data, filepath.Join(t.TempDir(), "state") })
	r.must(r.Initdb(t.Context(), nil))
	kept, err := r.AbandonCluster(t.Context())
	r.must(err)
	if !fsutil.Exists(filepath.Join(kept, "PG_VERSION")) {
		t.Errorf("nothing was preserved in %s", kept)
	}
	r.must(r.Initdb(t.Context(), nil))
}
