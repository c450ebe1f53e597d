//go:build linux

package local

import (
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// Recovery settings left in postgresql.auto.conf, as by pg_createsubscriber, neither promote nor stall a member.
//
//make:ci
func TestLeftoverRecoverySettings(t *testing.T) {
	ctx := t.Context()
	major := postgrestest.NewestVersion()
	a := newRig(t, major, nil).primary()
	leftovers := pgconf.FormatAutoConf(map[string]string{
		"recovery_target_lsn":      a.sql("SELECT pg_current_wal_lsn()"),
		"recovery_target_action":   "promote",
		"recovery_target_timeline": "1",
		"recovery_min_apply_delay": "1h",
		"primary_conninfo":         "host=127.0.0.1 port=1",
	})
	leave := func(r *rig, settings string) { r.must(fsutil.AppendText(r.dir.Join("postgresql.auto.conf"), settings)) }
	follows := func(standby, primary *rig, why string) {
		t.Helper()
		require.False(t, standby.Observe(ctx).Control.Restore.Prepared, why)
		standby.start(postgres.RoleReplica, standby.settings(), primary.asUpstream())
		primary.sql(emitMessageSQL)
		standby.waitRows(primary)
		require.Equal(t, "t", standby.sql("SELECT pg_is_in_recovery()"), why)
	}

	leave(a, leftovers)
	b := newRig(t, major, nil)
	b.must(b.Clone(ctx, a.source(), nil))
	follows(b, a, "a clone")

	a.proc.Stop(syscall.SIGINT)
	b.must(b.Promote(ctx, "", 0))
	follows(a, b, "a demoted primary")

	a.proc.Stop(syscall.SIGINT)
	leave(a, "recovery_target_time = '2001-01-01'\nrecovery_target_action = 'promote'\n")
	follows(a, b, "a stopped standby")

	b.must(b.Checkpoint(ctx))
	a.waitRows(b)
	a.must(a.Checkpoint(ctx))
	a.proc.Stop(syscall.SIGINT)
	a.must(os.Remove(a.dir.Join("postmaster.opts")))
	leave(a, leftovers)
	follows(a, b, "an adopted standby that is past the target")
}
