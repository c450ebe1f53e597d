//go:build linux

package local

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/problemcode"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/problem"
)

// TestDurabilityRisksAreReported checks that settings that can lose acknowledged commits are reported (hazards B5 and B15).
func TestDurabilityRisksAreReported(t *testing.T) {
	for _, major := range []string{"15", postgrestest.NewestVersion()} {
		r := newRig(t, major, nil).primary()
		for _, sql := range []string{
			"CREATE ROLE loader", "ALTER ROLE loader SET synchronous_commit = off", "CREATE ROLE app",
			"ALTER ROLE app SET synchronous_commit = remote_apply", "ALTER ROLE app SET work_mem = '5MB'",
			"ALTER DATABASE template1 SET Synchronous_Commit = 'LOCAL'",
			"ALTER ROLE app IN DATABASE postgres SET synchronous_commit = 'false'",
		} {
			r.sql(sql)
		}
		require.Empty(t, r.Observe(t.Context()).Problems, "no commit waits for a standby")
		_, err := r.SetSyncStandbys(t.Context(), "nobody")
		r.must(err)
		found := r.Observe(t.Context()).Problems
		require.Len(t, found, 1)
		text := problem.Find(found, problemcode.SynchronousCommitOverridden).Cause
		for _, want := range []string{"role loader,", "database template1", "role app in database postgres"} {
			require.Contains(t, text, want)
		}
		require.Equal(t, 2, strings.Count(text, "role "), text)

		settings := with(r.settings(), "fsync", "off")
		settings.Parameters["full_page_writes"] = "off"
		r.refused(r.configure(settings))
		require.Eventually(t, func() bool { return len(r.Observe(t.Context()).Problems) == 3 }, time.Minute,
			20*time.Millisecond)
		_, err = r.SetSyncStandbys(t.Context(), "")
		r.must(err)
		found = r.Observe(t.Context()).Problems
		require.Len(t, found, 2)
		require.NotZero(t, problem.Find(found, problemcode.FsyncOff))
		require.NotZero(t, problem.Find(found, problemcode.FullPageWritesOff))
	}
}

// TestWriteBlockers checks that a primary reports settings that block all writes, wherever they are set.
func TestWriteBlockers(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	r.refused(r.configure(with(r.settings(), "synchronous_standby_names", "ANY 1 (nobody)")))
	r.sql("ALTER SYSTEM SET default_transaction_read_only = on")
	r.refused(r.configure(with(r.settings(), "synchronous_standby_names", "ANY 1 (nobody)")))
	r.must(r.Reload(t.Context()))
	require.Eventually(t, func() bool { return len(r.Observe(t.Context()).Problems) == 2 }, time.Minute,
		20*time.Millisecond)
	found := r.Observe(t.Context()).Problems
	require.NotZero(t, problem.Find(found, problemcode.SyncStandbyNamesUnmet))
	require.Contains(t, problem.Find(found, problemcode.DefaultReadOnly).Remedy, "`ALTER SYSTEM RESET default_transaction_read_only`")
	r.sql("ALTER SYSTEM RESET default_transaction_read_only")
	r.refused(r.configure(r.settings()))
	require.Eventually(t, func() bool { return len(r.Observe(t.Context()).Problems) == 0 }, time.Minute,
		20*time.Millisecond)

	senders := []postgres.Walsender{{SyncState: "sync"}, {SyncState: "potential"}}
	require.False(t, lacksSyncStandbys("a, b", senders))
	require.True(t, lacksSyncStandbys("2 (a, b)", senders))
}

func TestManyExemptionsAreNotAllNamed(t *testing.T) {
	all := []syncCommitExemption{{}, {Role: "a"}, {Role: "b"}, {Role: "c"}, {Role: "d"}, {Role: "e"}, {Role: "f"}}
	text := statusRow{Exempt: all}.durabilityProblems()[0].Cause
	require.Contains(t, text, "for all roles, role a, role b, role c, role d, 2 more: ")
}

// TestCancelledWaitsAreCounted checks that cancelled synchronous replication waits are counted with every log
// destination (hazard B3).
func TestCancelledWaitsAreCounted(t *testing.T) {
	for _, collector := range []string{"off", "on"} {
		r := newRig(t, postgrestest.NewestVersion(), nil)
		r.must(r.Initdb(t.Context(), nil))
		settings := with(r.settings(), "logging_collector", collector)
		settings.Parameters["log_destination"] = "csvlog,stderr"
		r.start(postgres.RolePrimary, settings, postgres.Upstream{})
		_, err := r.SetSyncStandbys(t.Context(), "nobody")
		r.must(err)
		require.Zero(t, r.Observe(t.Context()).CancelledWaits)
		for n := range uint64(2) {
			conn, err := r.client.ConnectLocal(t.Context(), map[string]string{"synchronous_commit": "on"})
			r.must(err)
			done := make(chan error, 1)
			go func() {
				_, err := pgsql.QueryText(t.Context(), conn, emitMessageSQL)
				done <- err
			}()
			require.Eventually(t, func() bool {
				return r.sql("SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == "1"
			}, 5*time.Second, 10*time.Millisecond)
			require.NoError(t, <-done, "the commit must look like any other")
			pgsql.Close(conn)
			require.Eventually(t, func() bool { return r.Observe(t.Context()).CancelledWaits == n+1 }, time.Minute,
				20*time.Millisecond)
		}
		r.proc.Stop(syscall.SIGINT)
	}
}

// TestWriteBlockersFollowAlterSystem checks that ALTER SYSTEM with pg_reload_conf, which bypasses the agent, raises and
// clears the problem.
func TestWriteBlockersFollowAlterSystem(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	for name, value := range map[string]string{"synchronous_standby_names": "gone", "default_transaction_read_only": "on"} {
		reported := func() bool {
			return strings.Contains(strings.Join(problemcode.Texts(r.Observe(t.Context()).Problems), "\n"), name)
		}
		r.sql("ALTER SYSTEM SET " + name + " = '" + value + "'")
		r.sql("SELECT pg_reload_conf()")
		require.Eventually(t, reported, time.Minute, 20*time.Millisecond, name)
		r.sql("ALTER SYSTEM RESET " + name)
		r.sql("SELECT pg_reload_conf()")
		require.Eventually(t, func() bool { return !reported() }, time.Minute, 20*time.Millisecond, name)
	}

	r = newRig(t, postgrestest.NewestVersion(), nil).primary()
	r.sql("ALTER ROLE CURRENT_USER SET default_transaction_read_only = on")
	r.observer.closeConnections()
	require.Empty(t, r.Observe(t.Context()).Problems, "a setting of the agent's role does not affect clients")
}
