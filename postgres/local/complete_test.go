//go:build linux

package local

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// unmount replaces dir by an empty directory, and returns the function that brings its content back.
func unmount(t *testing.T, dir string) (mount func()) {
	t.Helper()
	require.NoError(t, os.Rename(dir, dir+".disk"))
	require.NoError(t, os.Mkdir(dir, 0o700))
	return func() {
		require.NoError(t, os.Remove(dir))
		require.NoError(t, os.Rename(dir+".disk", dir))
	}
}

// relocate moves a directory of the data directory to target and leaves a link with the text link.
func relocate(t *testing.T, dir, target, link string) {
	t.Helper()
	require.NoError(t, os.Rename(dir, target))
	require.NoError(t, os.Symlink(link, dir))
}

// A server without its tablespace is not started or promoted, and nothing is rewound or cloned from it.
//
//make:ci
func TestUnmountedTablespace(t *testing.T) {
	ctx := t.Context()
	major := postgrestest.NewestVersion()
	disks := t.TempDir()
	tsA := filepath.Join(disks, "a")
	tsB := filepath.Join(disks, "b")
	rewindUser := func(c *Config) { c.Rewind = Credentials{Username: "rewinder", Password: "canary-4713"} }
	a := newRig(t, major, rewindUser).primary()
	a.must(os.Mkdir(tsA, 0o700))
	a.sql("CREATE TABLESPACE ts LOCATION '" + tsA + "'")
	a.sql("CREATE TABLE public.t TABLESPACE ts AS SELECT generate_series(1, 1000) AS i")
	b := newRig(t, major, func(c *Config) {
		rewindUser(c)
		c.BasebackupOptions = []string{"tablespace-mapping=" + tsA + "=" + tsB}
	}).follow(a)
	b.proc.Stop(syscall.SIGINT)

	mount := unmount(t, tsB)
	require.Contains(t, b.Observe(ctx).Incomplete, tsB)
	_, err := b.Command(ctx, postgres.RoleReplica)
	require.ErrorIs(t, err, postgres.ErrIncomplete)
	mount()
	require.Empty(t, b.Observe(ctx).Incomplete)

	// A mapped tablespace is replaced by a reinitialization like any other.
	b.must(b.Clone(ctx, a.source(), nil))
	require.DirExists(t, tsB+".old")
	a.sql("CREATE TABLE public.diverged AS SELECT 1")
	a.proc.Stop(syscall.SIGINT)
	b.start(postgres.RoleReplica, b.settings(), postgres.Upstream{})
	mount = unmount(t, tsB)
	require.Contains(t, b.Observe(ctx).Incomplete, tsB)
	require.ErrorIs(t, b.Promote(ctx, "", 0), postgres.ErrIncomplete)
	mount()
	b.must(b.Promote(ctx, "", 0))
	b.must(b.Checkpoint(ctx))

	mount = unmount(t, tsB)
	err = a.Rewind(ctx, b.source(), nil)
	require.ErrorIs(t, err, postgres.ErrIncomplete)
	require.NotErrorIs(t, err, postgres.ErrRewindImpossible)
	require.ErrorIs(t, a.CheckClone(ctx, b.source()), postgres.ErrIncomplete)
	require.ErrorIs(t, a.Clone(ctx, b.source(), nil), postgres.ErrIncomplete)
	// Without SQL access to the source, the copy itself is checked.
	c := newRig(t, major, func(c *Config) {
		c.Rewind = Credentials{Username: "unknown", Password: "canary-4714"}
		c.BasebackupOptions = []string{"tablespace-mapping=" + tsB + "=" + filepath.Join(disks, "c")}
	})
	require.ErrorIs(t, c.Clone(ctx, b.source(), nil), postgres.ErrIncomplete)
	require.Equal(t, postgres.DataEmpty, c.Observe(ctx).Data)
	mount()

	a.must(a.Rewind(ctx, b.source(), nil))
	a.start(postgres.RoleReplica, a.settings(), b.asUpstream())
	require.Equal(t, "1000", a.sql("SELECT count(*) FROM public.t"))

	// Without a mapping, a clone keeps the member's own location of the tablespace.
	a.proc.Stop(syscall.SIGINT)
	a.must(a.Clone(ctx, b.source(), nil))
	require.Equal(t, map[string]bool{tsA: true}, datadir.ExternalLinkTargets(a.cfg.DataDir))
}

// A clone keeps pg_wal on its own disk, and preserves what it finds there.
//
//make:ci
func TestCloneKeepsWALDirectory(t *testing.T) {
	ctx := t.Context()
	major := postgrestest.NewestVersion()
	a := newRig(t, major, nil).primary()
	b := newRig(t, major, nil)
	disk := filepath.Join(filepath.Dir(b.cfg.DataDir), "wal")
	clone := func(why string) {
		t.Helper()
		require.NoError(t, b.Clone(ctx, a.source(), nil), why)
		target, _ := fsutil.LinkTarget(b.dir.Join("pg_wal"))
		require.Equal(t, disk, target, why)
		require.Empty(t, b.Observe(ctx).Incomplete, why)
	}
	b.must(b.Clone(ctx, a.source(), nil))
	relocate(t, b.dir.Join("pg_wal"), disk, "../wal")
	clone("a manually created link")
	target, _ := fsutil.LinkTarget(filepath.Join(b.cfg.DataDir+".old", "pg_wal"))
	require.Equal(t, disk+".old", target)

	b.must(os.WriteFile(filepath.Join(disk, "leftover"), nil, 0o600))
	b.must(fsutil.RemoveContent(b.cfg.DataDir))
	clone("the data directory was emptied")
	preserved, _ := filepath.Glob(disk + ".old-*/leftover")
	require.Len(t, preserved, 1)
	require.DirExists(t, disk+".old", "it belongs to the preserved data directory")

	script := a.source()
	script.Methods = []postgres.Method{{Name: "script", Section: map[string]any{"no_params": true,
		"command": "sh -c '" + b.programs.Paths()["pg_basebackup"] + " -c fast -D " + b.cfg.DataDir + " -d \"" +
			b.client.ScriptConnInfo(b.client.WorkingCredentials(pgclient.Replication), script.Host, script.Port) + "\"'"}}}
	b.must(b.Clone(ctx, script, nil))
	target, _ = fsutil.LinkTarget(b.dir.Join("pg_wal"))
	require.Equal(t, disk, target, "after a script")

	b.start(postgres.RoleReplica, b.settings(), a.asUpstream())
	source := a.source()
	source.SystemID = a.Observe(ctx).SystemID
	c := newRig(t, major, func(c *Config) { c.BasebackupOptions = []string{"waldir=" + disk} })
	require.ErrorContains(t, c.CheckClone(ctx, source), disk, "a running server uses it")
	b.proc.Stop(syscall.SIGINT)
	b.must(os.RemoveAll(b.cfg.DataDir))
	require.NoError(t, c.Clone(ctx, source, nil), "waldir holds WAL of this cluster, and the state directory is new")

	foreign := t.TempDir()
	c.must(os.WriteFile(filepath.Join(foreign, "unrelated"), nil, 0o600))
	c.reconfigure(func(c *Config) { c.BasebackupOptions = []string{"--waldir=" + foreign} })
	require.ErrorContains(t, c.CheckClone(ctx, source), foreign, "unrelated files are not moved")
}
