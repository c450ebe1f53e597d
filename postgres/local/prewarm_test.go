//go:build linux

package local

import (
	"context"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// sqlIn runs a script in a database and returns the first column of its last result.
func (r *rig) sqlIn(database, script string) (values []string) {
	r.t.Helper()
	conn := r.session(database, map[string]string{"search_path": "public"})
	defer pgsql.Close(conn)
	results, err := conn.Exec(r.t.Context(), script).ReadAll()
	r.must(err)
	for _, row := range results[len(results)-1].Rows {
		values = append(values, string(row[0]))
	}
	return values
}

// bufferedPages returns the pages of user relations in the shared buffers, according to the extension in template1.
func (r *rig) bufferedPages() map[string]bool {
	pages := map[string]bool{}
	for _, page := range r.sqlIn("template1", `SELECT concat_ws(' ', reldatabase, relfilenode, relblocknumber)
		FROM pg_buffercache WHERE relfilenode >= 16384 AND relforknumber = 0`) {
		pages[page] = true
	}
	return pages
}

func (r *rig) prewarmFunctions() (names []string) {
	for _, database := range []string{"postgres", "one", "two"} {
		names = append(names, r.sqlIn(database, "SELECT proname FROM pg_proc WHERE proname LIKE 'pgregent%'")...)
	}
	return names
}

// TestPrewarm loads the hot pages of two databases on a standby whose buffers are full of other pages. No database that
// prewarming uses has an extension.
func TestPrewarm(t *testing.T) {
	for _, major := range pgtest.Versions() {
		t.Run(major, func(t *testing.T) { testPrewarm(t, major) })
	}
}

func testPrewarm(t *testing.T, major string) {
	a := newRig(t, major, nil)
	a.must(a.Initdb(t.Context(), nil))
	settings := a.settings()
	settings.Parameters["autovacuum"] = "off" // It would change the buffers.
	settings.Parameters["wal_keep_size"] = "256MB"
	a.start(postgres.RolePrimary, settings, postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	pages, err := a.HotPages(t.Context())
	require.NoError(t, err)
	require.Empty(t, pages, "an empty cluster has nothing worth loading")

	const rowPerPage = "(id int PRIMARY KEY, filler text) WITH (fillfactor = 10)"
	for _, database := range []string{"one", "two"} {
		a.sql("CREATE DATABASE " + database)
		a.sqlIn(database, "CREATE TABLE hot "+rowPerPage+`;
			INSERT INTO hot SELECT i, repeat('x', 500) FROM generate_series(1, 1400) i;
			CREATE INDEX ON hot ((repeat(md5(id::text), 20)));
			CREATE UNLOGGED TABLE scratch AS SELECT 1;
			CREATE FUNCTION forbid() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no DDL''; END'`)
	}
	a.sqlIn("one", "CREATE TABLE cold "+rowPerPage+"; INSERT INTO cold SELECT i, repeat('x', 500) FROM generate_series(1, 2200) i")
	a.sqlIn("two", "CREATE EVENT TRIGGER forbid ON ddl_command_start EXECUTE FUNCTION forbid()")
	a.sqlIn("template1", "CREATE EXTENSION pg_buffercache")
	b := newRig(t, major, nil).follow(a)

	// Both servers have 2,048 buffers. Index lookups fill them and give the pages the highest usage count.
	read := func(table, ids string) string {
		return "SET enable_seqscan = off; SELECT count((SELECT filler FROM " + table + " WHERE id = i + 0 * pass)) " +
			"FROM generate_series(" + ids + ") i, LATERAL generate_series(1, 5 + 0 * i) pass"
	}
	for _, database := range []string{"one", "two"} {
		a.sqlIn(database, read("hot", "1, 1400, 2")+"; SELECT * FROM scratch;"+
			"SELECT count(*) FROM hot WHERE repeat(md5(id::text), 20) < '1'")
	}
	// Those reads log hint bits, whose replay loads the hot pages. That must be over before the cold pages evict them.
	logged := a.sql("SELECT pg_logical_emit_message(true, 'flush', '')")
	b.eventually("the hint bits are replayed", func() bool {
		return b.sql("SELECT pg_last_wal_replay_lsn() >= '"+logged+"'") == "t"
	})
	b.sqlIn("one", read("cold", "1, 2200"))
	residentShare := func(hot map[string]bool) float64 {
		resident := 0
		for page := range b.bufferedPages() {
			if hot[page] {
				resident++
			}
		}
		return float64(resident) / float64(len(hot))
	}
	options := feature.LoadOptions{Duration: time.Minute}
	ctx, release := context.WithCancel(t.Context())
	defer release()
	pages, err = a.HotPages(ctx)
	require.NoError(t, err)
	hot := a.bufferedPages()
	require.Greater(t, len(hot), 1200)
	require.Less(t, residentShare(hot), 0.5)

	t.Run("Load", func(t *testing.T) {
		warmth, err := b.LoadPages(ctx, pages, options)
		require.NoError(t, err)
		share := residentShare(hot)
		t.Logf("%+v; %.3f of the %d pages of user relations", warmth, share, len(hot))
		require.GreaterOrEqual(t, share, 0.9)
		require.InDelta(t, share, warmth.Ratio(), 0.1)
		_, err = a.LoadPages(ctx, pages, options)
		require.ErrorContains(t, err, "not a standby")
	})

	t.Run("SmallerStandbyWithLockedTable", func(t *testing.T) {
		small := b.settings()
		small.Parameters["shared_buffers"] = "4MB"
		b.proc.Stop(syscall.SIGINT)
		b.start(postgres.RoleReplica, small, a.asUpstream())
		locker := a.session("one", nil)
		defer pgsql.Close(locker)
		require.NoError(t, pgsql.Exec(ctx, locker, "BEGIN; LOCK TABLE public.hot; SELECT pg_switch_wal()"))
		b.eventually("the standby has the lock", func() bool {
			return b.sql("SELECT count(*) FROM pg_locks WHERE mode = 'AccessExclusiveLock'") == "1"
		})
		warmth, err := b.LoadPages(ctx, pages, feature.LoadOptions{Duration: time.Minute, Throttled: true})
		require.NoError(t, err)
		require.Positive(t, warmth.ResidentPages)
		require.LessOrEqual(t, warmth.ResidentPages, int64(512))
	})

	// Replay is paused so that the load waits after its first statement, and then finds the functions replaced.
	t.Run("ReplacedFunction", func(t *testing.T) {
		b.sql("SELECT pg_wal_replay_pause()")
		b.eventually("replay is paused", func() bool { return b.sql("SELECT pg_get_wal_replay_pause_state()") == "paused" })
		for _, database := range []string{"one", "two"} {
			schema := a.sqlIn(database, "SELECT pronamespace::regnamespace FROM pg_proc WHERE proname = 'pgregent_prewarm'")[0]
			a.sqlIn(database, fmt.Sprintf(`SET session_replication_role = replica;
				DROP FUNCTION %[1]s.pgregent_prewarm; DROP TYPE %[1]s.pgregent_guard;
				CREATE FUNCTION %[1]s.pgregent_prewarm(regclass, text, text, int8, int8) RETURNS int8
					LANGUAGE plpgsql AS 'BEGIN RAISE ''the replacement was called''; END'`, schema))
		}
		a.sql("SELECT pg_logical_emit_message(true, 'backlog', repeat('x', 200000))")
		end := a.sql("SELECT pg_current_wal_flush_lsn()")
		b.eventually("the WAL is received", func() bool { return b.sql("SELECT pg_last_wal_receive_lsn() >= '"+end+"'") == "t" })
		result := make(chan error, 1)
		go func() {
			_, err := b.LoadPages(ctx, pages, options)
			result <- err
		}()
		b.eventually("the load has begun", func() bool {
			return len(result) > 0 || b.sql("SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'WITH rel AS%'") != "0"
		})
		b.sql("SELECT pg_wal_replay_resume()")
		err := <-result
		t.Log(err)
		require.Error(t, err)
		require.NotContains(t, err.Error(), "the replacement was called")
	})

	t.Run("Release", func(t *testing.T) {
		require.Len(t, a.prewarmFunctions(), 3)
		release()
		a.eventually("the functions are dropped", func() bool { return len(a.prewarmFunctions()) == 0 })
	})

	t.Run("PausedReplay", func(t *testing.T) {
		b.sql("SELECT pg_wal_replay_pause()")
		b.eventually("replay is paused", func() bool { return b.sql("SELECT pg_get_wal_replay_pause_state()") == "paused" })
		pages, err := a.HotPages(t.Context())
		require.NoError(t, err)
		_, err = b.LoadPages(t.Context(), pages, feature.LoadOptions{})
		require.ErrorContains(t, err, "WAL replay")
		b.sql("SELECT pg_wal_replay_resume()")
	})

	t.Run("Crash", func(t *testing.T) {
		_, err := a.HotPages(t.Context())
		require.NoError(t, err)
		end := a.sql("SELECT pg_current_wal_flush_lsn()")
		b.eventually("the standby has the functions", func() bool {
			return b.sql("SELECT pg_last_wal_replay_lsn() >= '"+end+"'") == "t"
		})
		a.proc.Stop(syscall.SIGQUIT)
		require.NoError(t, b.Promote(t.Context(), "", 0))
		require.Len(t, b.prewarmFunctions(), 3)
		require.NoError(t, b.CleanUpPrewarm(t.Context()))
		require.Empty(t, b.prewarmFunctions())
	})

	t.Run("ReservedSlots", func(t *testing.T) {
		full := b.settings()
		full.Parameters["superuser_reserved_connections"] = b.sql("SELECT current_setting('max_connections')::int - 1")
		b.proc.Stop(syscall.SIGINT)
		b.start(postgres.RolePrimary, full, postgres.Upstream{})
		client, err := b.client.ConnectLocal(t.Context(), nil)
		require.NoError(t, err)
		defer pgsql.Close(client)
		_, err = b.HotPages(t.Context())
		require.ErrorContains(t, err, "only reserved connection slots are free")
	})
}
