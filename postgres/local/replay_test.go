//go:build linux

package local

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// TestBlockedReplay checks that nothing that holds up replay on a standby holds up its promotion, or StopReceiving in
// the case of a recovery conflict. An idle session survives.
//
//make:ci
func TestBlockedReplay(t *testing.T) {
	const (
		read   = "BEGIN; SELECT * FROM public.t"
		alter  = "ALTER TABLE public.t ADD j int"
		insert = "INSERT INTO public.t VALUES (0)"
	)
	cases := []struct {
		name      string
		standby   []string // statements of the session on the standby
		primary   []string
		waitEvent string // pattern for that of the startup process
		frozen    bool   // the session is stopped with SIGSTOP
		stopFirst bool   // StopReceiving comes first
	}{
		{name: "lock", standby: []string{read}, primary: []string{alter}, waitEvent: "relation", stopFirst: true},
		{name: "stopped backend", standby: []string{read}, primary: []string{alter}, waitEvent: "relation", frozen: true},
		{name: "snapshot", standby: []string{"BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"},
			primary: []string{"DELETE FROM public.t", "VACUUM public.t"}, waitEvent: "RecoveryConflictSnapshot"},
		{name: "buffer pin", standby: []string{"BEGIN; DECLARE c CURSOR FOR SELECT * FROM public.t; FETCH c"},
			primary: []string{"VACUUM public.t"}, waitEvent: "Buffer%"},
		{name: "paused", standby: []string{"SELECT pg_wal_replay_pause()"}, primary: []string{insert},
			waitEvent: "RecoveryPause"},
		{name: "apply delay", standby: []string{"ALTER SYSTEM SET recovery_min_apply_delay = '1h'",
			"SELECT pg_reload_conf()"}, primary: []string{insert}, waitEvent: "RecoveryApplyDelay"},
	}
	a := newRig(t, postgrestest.NewestVersion(), nil).primary()
	a.sql("ALTER SYSTEM SET autovacuum = off") // A worker's snapshot would keep VACUUM from removing rows.
	a.sql("SELECT pg_reload_conf()")
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			a.sql("DROP TABLE IF EXISTS public.t")
			a.sql("CREATE TABLE public.t WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 10) AS i")
			a.must(pgsql.Exec(t.Context(), a.openSession(nil), "BEGIN; "+insert+"; ROLLBACK")) // a dead row to vacuum
			b := newRig(t, postgrestest.NewestVersion(), nil).follow(a)
			b.sql("ALTER SYSTEM SET max_standby_streaming_delay = -1")
			b.sql("ALTER SYSTEM SET max_standby_archive_delay = -1")
			b.sql("SELECT pg_reload_conf()")
			b.eventually("the delay is in effect", func() bool { return b.sql("SHOW max_standby_archive_delay") == "-1" })
			idle := b.openSession(nil)
			report := b.openSession(map[string]string{"application_name": "report"})
			for _, statement := range c.standby {
				b.must(pgsql.Exec(t.Context(), report, statement))
			}
			for _, statement := range c.primary {
				a.sql(statement)
			}
			b.eventually("replay waits", func() bool {
				a.sql("SELECT pg_current_xact_id(), pg_logical_emit_message(true, 'p', 'flush')")
				return b.sql("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event LIKE "+
					pgsql.QuoteLiteral(c.waitEvent)) == "1"
			})
			if c.waitEvent == "relation" {
				inspection, err := b.Inspect(t.Context())
				b.must(err)
				require.Len(t, inspection.ReplayBlockers, 1)
				require.EqualValues(t, report.PID(), inspection.ReplayBlockers[0].PID)
				require.True(t, b.Observe(t.Context()).HasReplayBacklog())
			}
			if c.frozen {
				b.must(syscall.Kill(int(report.PID()), syscall.SIGSTOP))
			}

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			began := time.Now()
			if c.stopFirst {
				_, err := b.Configure(ctx, b.settings(), postgres.RoleReplica, postgres.Upstream{})
				b.must(err)
				// One attempt waits for only about a second, and the agent retries, too.
				b.eventually("the standby stops receiving", func() bool { return b.StopReceiving(ctx) == nil })
			}
			b.must(b.Promote(ctx, "", 0))
			t.Logf("took %v", time.Since(began))
			require.NoError(t, pgsql.Exec(ctx, idle, insert))
		})
	}
}
