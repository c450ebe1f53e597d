//go:build linux

package local

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

// shellMethod returns a method that runs text in a shell, with the PostgreSQL programs of r in its PATH and PGDATA set.
func shellMethod(r *rig, text string) postgres.Method {
	path := filepath.Join(r.t.TempDir(), "script")
	text = fmt.Sprintf("#!/bin/sh -e\nexport PATH=%s:$PATH PGDATA=%s\n%s\n", r.cfg.BinDir, r.cfg.DataDir, text)
	r.must(os.WriteFile(path, []byte(text), 0o700))
	r.t.Cleanup(func() { r.must(r.cloner.KillScriptProcesses()) })
	return postgres.Method{Name: "script", Section: map[string]any{"command": path, "no_params": true}}
}

// basebackupCommand returns a command that copies r to $PGDATA.
func (r *rig) basebackupCommand() string {
	return fmt.Sprintf("PGPASSWORD=%s pg_basebackup -c fast -N -D $PGDATA -h 127.0.0.1 -p %d -U %s",
		r.cfg.Replication.Password, r.port, r.cfg.Replication.Username)
}

// TestReplicaScriptLeavesHelper covers a script that leaves pg_receivewal running until the replica streams.
func TestReplicaScriptLeavesHelper(t *testing.T) {
	a, b := newRig(t, "15", nil).primary(), newRig(t, "15", nil)
	pidFile := filepath.Join(t.TempDir(), "pid")
	helper := "sleep 600 & echo $! >" + pidFile
	from := a.source()

	from.Methods = []postgres.Method{shellMethod(b, helper)}
	require.ErrorContains(t, b.Clone(t.Context(), from, nil), "valid data directory")
	require.True(t, gone(t, pidFile), "the helper must not outlive a copy that is rejected")

	from.Methods = []postgres.Method{shellMethod(b, helper+"\n"+a.basebackupCommand())}
	b.must(b.Clone(t.Context(), from, nil))
	require.False(t, gone(t, pidFile))

	b.must(b.Clone(t.Context(), a.source(), nil))
	require.True(t, gone(t, pidFile), "the helper must not outlive its data directory")
}

// TestBootstrapScriptLeavesServer covers a script that completes the recovery itself and leaves the server running. The
// configured recovery target is then in the past, and a second recovery would never reach it.
func TestBootstrapScriptLeavesServer(t *testing.T) {
	a, b := newRig(t, "15", nil).primary(), newRig(t, "15", nil)
	m := shellMethod(b, fmt.Sprintf(`%s
rm -f $PGDATA/standby.signal
pg_ctl start -w -t 600 -l $PGDATA.log -o '-p %[2]d'
PGPASSWORD=%[3]s psql -X -h 127.0.0.1 -p %[2]d -U %[4]s -d postgres -c 'CREATE UNLOGGED TABLE public.t AS SELECT 1 AS n'`,
		a.basebackupCommand(), b.port, a.cfg.Superuser.Password, a.cfg.Superuser.Username))
	m.Section["recovery_conf"] = map[string]any{"restore_command": "false", "recovery_target_name": "passed"}
	b.reconfigure(func(c *Config) { c.Bootstrap = m })
	b.must(b.Initdb(t.Context(), nil))
	b.start(postgres.RolePrimary, b.settings(), postgres.Upstream{})
	require.Equal(t, "1", b.sql("SELECT count(*) FROM public.t"), "a crash would have emptied the unlogged table")
}

// TestBootstrapInPlace covers a restore job that prepares the data next to the data directory of a former member, and a
// bootstrap method that moves it into place.
func TestBootstrapInPlace(t *testing.T) {
	a := newRig(t, "15", nil)
	a.must(a.Initdb(t.Context(), nil))
	settings := a.settings()
	settings.Parameters["archive_mode"] = "on"
	a.start(postgres.RolePrimary, settings, postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	unarchived := a.sql("SELECT pg_walfile_name(pg_switch_wal())")
	a.proc.Stop(syscall.SIGINT)
	a.must(os.Rename(a.cfg.DataDir, a.cfg.DataDir+"_restored"))
	require.ErrorIs(t, a.Initdb(t.Context(), nil), postgres.ErrDataDir, "initdb would hide the loss of the data")

	m := shellMethod(a, "mv ${PGDATA}_restored $PGDATA")
	a.reconfigure(func(c *Config) { c.Bootstrap = m })
	marker := filepath.Join(a.cfg.StateDir, datadir.SameFileSystemMarker)
	a.must(os.Rename(marker, marker+".hidden"))
	require.ErrorIs(t, a.Initdb(t.Context(), nil), postgres.ErrDataDir, "newer data may be on an unmounted file system")
	a.must(os.Rename(marker+".hidden", marker))

	// The method moves the only copy, which must survive a failure.
	fails := shellMethod(a, "mv ${PGDATA}_restored $PGDATA; exit 3")
	a.reconfigure(func(c *Config) { c.Bootstrap = fails })
	for range 2 {
		require.Error(t, a.Initdb(t.Context(), nil))
	}
	partial := shellMethod(a, "mkdir -p $PGDATA/base; exit 3")
	a.reconfigure(func(c *Config) { c.Bootstrap = partial })
	require.ErrorContains(t, a.Initdb(t.Context(), nil), "move or delete them", "the first copy would be replaced")
	a.must(os.RemoveAll(a.cfg.DataDir))
	a.must(os.Rename(a.cfg.DataDir+".failed", a.cfg.DataDir+"_restored"))

	a.reconfigure(func(c *Config) { c.Bootstrap = m })
	a.must(a.Initdb(t.Context(), nil))
	require.FileExists(t, a.dir.Join("pg_wal", unarchived), "the archive would have a gap")
	require.FileExists(t, a.dir.Join("pg_wal", "archive_status", unarchived+".ready"))
}
