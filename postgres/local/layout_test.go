//go:build linux

package local

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/clone"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// follow makes r a replica of a.
func (r *rig) follow(a *rig) *rig {
	r.t.Helper()
	r.must(r.Clone(r.t.Context(), a.source(), nil))
	r.start(postgres.RoleReplica, r.settings(), a.asUpstream())
	r.waitRows(a)
	return r
}

func (r *rig) asUpstream() postgres.Upstream {
	return postgres.Upstream{Name: "a", Host: "127.0.0.1", Port: r.port}
}

// waitRows waits until the replica has replayed what the primary has.
func (r *rig) waitRows(a *rig) {
	r.t.Helper()
	to := a.Observe(r.t.Context()).Current
	deadline := time.Now().Add(time.Minute)
	for {
		st := r.Observe(r.t.Context())
		if st.Replayed >= to {
			return
		}
		if time.Now().After(deadline) {
			r.t.Fatalf("replayed %v of %v, last %+v\n%s", st.Replayed, to, st, r.proc.LogTail())
		}
		<-time.After(5 * time.Millisecond)
	}
}

// TestExternalDirectories clones a source with a tablespace twice, into a server with an external WAL directory (hazard D8).
func TestExternalDirectories(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	// Both servers share this machine, so the clone's tablespace must be remapped. The second clone replaces it.
	space := t.TempDir()
	sourceDir, here := filepath.Join(space, "the=re"), filepath.Join(space, "here")
	a.must(os.Mkdir(sourceDir, 0o700))
	a.sql("CREATE TABLESPACE ts LOCATION '" + sourceDir + "'")
	a.sql("CREATE TABLE public.t TABLESPACE ts AS SELECT generate_series(1, 1000) AS i")
	b := newRig(t, "15", func(c *Config) { c.BasebackupOptions = []string{"waldir=" + filepath.Join(space, "wal")} })
	err := b.Clone(t.Context(), a.source(), nil)
	if err == nil || !strings.Contains(err.Error(), sourceDir) || !strings.Contains(err.Error(), "tablespace-mapping") {
		t.Fatalf("a clone into the source's own tablespace: %v", err)
	}
	if left, _ := filepath.Glob(b.cfg.DataDir + "*new*"); len(left) > 0 ||
		!fsutil.Exists(filepath.Join(sourceDir, "PG_15_202209061")) {
		t.Errorf("the rejected clone left %v", left)
	}
	mapped := "--tablespace-mapping=" + strings.ReplaceAll(sourceDir, "=", `\=`) + "=" + here
	b.reconfigure(func(c *Config) { c.BasebackupOptions = append(c.BasebackupOptions, mapped) })
	b.follow(a)
	if to, err := os.Readlink(b.dir.Join("pg_wal")); err != nil || to != filepath.Join(space, "wal") {
		t.Errorf("pg_wal points to %q, %v", to, err)
	}
	if got := b.sql("SELECT count(*) FROM public.t"); got != "1000" {
		t.Errorf("the clone has %s rows", got)
	}
	b.proc.Stop(syscall.SIGINT)
	b.must(b.WALEndError())
	// As on separate machines, the source's tablespace now has the same path as the clone's.
	b.reconfigure(func(c *Config) { c.BasebackupOptions = c.BasebackupOptions[:1] })
	a.proc.Stop(syscall.SIGINT)
	a.must(os.Rename(sourceDir, filepath.Join(space, "source")))
	a.must(datadir.RetargetLinks(a.cfg.DataDir, sourceDir, filepath.Join(space, "source")))
	a.start(postgres.RolePrimary, a.settings(), postgres.Upstream{})
	a.sql("INSERT INTO public.t VALUES (0)")
	b.must(datadir.RetargetLinks(b.cfg.DataDir, here, filepath.Join(space, "source2")))
	b.must(os.Rename(here, filepath.Join(space, "source2")))
	b.reconfigure(func(c *Config) {
		c.BasebackupOptions = append(c.BasebackupOptions,
			"--tablespace-mapping="+filepath.Join(space, "source")+"="+here)
	})
	b.follow(a)
	if got := b.sql("SELECT count(*) FROM public.t"); got != "1001" {
		t.Errorf("the second clone has %s rows", got)
	}
	if to, err := os.Readlink(filepath.Join(b.cfg.DataDir+".old", "pg_wal")); err != nil ||
		to != filepath.Join(space, "wal.old") {
		t.Errorf("pg_wal of the previous clone points to %q, %v", to, err)
	}
	if !fsutil.Exists(filepath.Join(space, "wal.old", "archive_status")) || fsutil.Exists(filepath.Join(space, "wal.new")) {
		t.Error("the previous WAL directory was not preserved")
	}
}

// WALEndError is WALEnd without the position.
func (r *rig) WALEndError() error {
	_, err := r.WALEnd(r.t.Context())
	return err
}

// TestCloneInPlace checks that an empty data directory that cannot be renamed is filled in place, with a marker.
func TestCloneInPlace(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	parent := filepath.Join(t.TempDir(), "parent")
	b := newRig(t, "15", func(c *Config) {
		c.StateDir, c.DataDir = c.DataDir+".state", filepath.Join(parent, "data")
	})
	b.must(os.MkdirAll(b.cfg.DataDir, 0o700))
	b.must(os.Chmod(parent, 0o500))
	t.Cleanup(func() { os.Chmod(parent, 0o700) })
	// Simulate an interrupted clone.
	b.must(b.dir.WriteMarker(datadir.CloneMarker, "in place"))
	b.must(os.WriteFile(b.dir.Join("PG_VERSION"), []byte("15\n"), 0o600))
	if st := b.Observe(t.Context()); st.Data != postgres.DataInterrupted {
		t.Errorf("state after an interrupted in-place clone: %v", st.Data)
	}
	b.follow(a)
	b.proc.Stop(syscall.SIGINT)
	if st := b.Observe(t.Context()); st.Data != postgres.DataReady {
		t.Errorf("after a clone in place: %v %s", st.Data, st.DataErr)
	}
	b.must(b.Clone(t.Context(), a.source(), nil))
	if st := b.Observe(t.Context()); st.Data != postgres.DataReady || !fsutil.Exists(b.dir.Join(clone.InnerOldDir, "PG_VERSION")) {
		t.Errorf("after a clone over data that cannot be renamed: %v %s", st.Data, st.DataErr)
	}
}

// TestLink checks that a symlinked data directory is replaced at its target and the link is kept.
func TestLink(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	var link string
	b := newRig(t, "15", func(c *Config) {
		link = c.DataDir + "-link"
		if err := errors.Join(os.Mkdir(c.DataDir, 0o700), os.Symlink(c.DataDir, link)); err != nil {
			t.Fatal(err)
		}
		c.DataDir, c.StateDir = link, ""
	})
	b.follow(a)
	if info, err := os.Lstat(link); err != nil || info.Mode()&os.ModeSymlink == 0 {
		t.Errorf("the link is gone: %v", err)
	}
}

// TestConfigDir bootstraps, clones, kills and rewinds a server with a separate ConfigDir.
func TestConfigDir(t *testing.T) {
	apart := func(c *Config) { c.ConfigDir = filepath.Join(filepath.Dir(c.DataDir), "etc") }
	a := newRig(t, "15", apart).primary()
	b := newRig(t, "15", apart).follow(a)
	for _, name := range []string{"postgresql.conf", "postgresql.base.conf", "pg_hba.conf", "pg_ident.conf"} {
		if !fsutil.Exists(filepath.Join(b.cfg.ConfigDir, name)) {
			t.Errorf("the clone has no %s in its configuration directory", name)
		}
	}
	b.proc.Stop(syscall.SIGINT)
	a.sql("CREATE TABLE public.lost AS SELECT 1 AS i")
	a.proc.Kill()
	b.start(postgres.RoleReplica, b.settings(), postgres.Upstream{})
	b.must(b.Promote(t.Context(), "", 0))
	b.must(b.Checkpoint(t.Context()))
	a.must(a.Rewind(t.Context(), b.source(), nil))
	a.start(postgres.RoleReplica, a.settings(), postgres.Upstream{Name: "b", Host: "127.0.0.1", Port: b.port})
	a.waitRows(b)
	if got := a.sql("SELECT count(*) FROM pg_class WHERE relname = 'lost'"); got != "0" {
		t.Error("the row was not rewound")
	}
}

// TestUnixSocket checks that the agent connects through the socket directory that the server reports.
func TestUnixSocket(t *testing.T) {
	dir, err := os.MkdirTemp("", "s") // socket paths are limited in length
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	r := newRig(t, "15", func(c *Config) { c.UseUnixSocket, c.UseUnixSocketRepl = true, true })
	r.must(r.Initdb(t.Context(), nil))
	s := r.settings()
	s.Parameters["unix_socket_directories"] = dir
	s.HBA = []string{"local all all scram-sha-256", "local replication all scram-sha-256",
		"host replication all 127.0.0.1/32 scram-sha-256"}
	r.start(postgres.RolePrimary, s, postgres.Upstream{})
	r.must(r.PrepareCluster(t.Context()))
	if st := r.Observe(t.Context()); !st.Responding {
		t.Errorf("over the socket: %v", st.Err)
	}
	if host, port := r.client.LocalAddress(true); host != dir || port != r.port {
		t.Errorf("the local address is %s %d", host, port)
	}
}

// TestCrashedReplica checks that a killed replica's end of WAL is found on its latest timeline, although pg_control
// still shows the previous one.
func TestCrashedReplica(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	c := newRig(t, "15", nil).follow(a)
	a.proc.Stop(syscall.SIGINT)
	b.must(b.Promote(t.Context(), "", 0))
	up := postgres.Upstream{Name: "b", Host: "127.0.0.1", Port: b.port}
	if done, err := c.Configure(t.Context(), c.settings(), postgres.RoleReplica, up); err != nil || !done.Changed {
		t.Fatal(done, err)
	}
	b.flushed("CREATE TABLE public.t AS SELECT generate_series(1, 1000) AS i")
	c.waitRows(b)
	b.proc.Kill()
	deadline := time.Now().Add(time.Minute)
	st := c.Observe(t.Context())
	for st.Streaming && time.Now().Before(deadline) {
		<-time.After(5 * time.Millisecond)
		st = c.Observe(t.Context())
	}
	if st.Streaming || st.Timeline != 2 {
		t.Errorf("a replica that lost its upstream reports timeline %d", st.Timeline)
	}
	// Simulate an agent restart, and a timeline switch that was not observed.
	for _, known := range []wal.Timeline{0, 1} {
		if c.observer.timeline.timeline = known; c.Observe(t.Context()).Timeline != 2 {
			t.Errorf("a replica without a WAL receiver reports another timeline to an observer that last saw %d", known)
		}
	}
	c.proc.Kill()
	control := c.Observe(t.Context()).Control
	end, err := c.WALEnd(t.Context())
	if err != nil || end != (wal.Position{Timeline: 2, LSN: max(st.Received, st.Replayed)}) {
		t.Errorf("the WAL ends at %v (%v), received %v, replayed %v, pg_control %+v", end, err, st.Received,
			st.Replayed, control)
	}
}
