//go:build linux

package local

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/pg/sqldump"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// createMany runs a statement for the numbers 1 to n, which replace %s, in transactions that fit into the lock table.
func (r *rig) createMany(database string, n int, statement string) {
	r.t.Helper()
	r.must(r.client.LocalConnector(nil).Exec(r.t.Context(), database, fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d LOOP EXECUTE format(%s, i);
		IF i %% 50 = 0 THEN COMMIT; END IF; END LOOP; END $$`, n, pgsql.QuoteLiteral(statement))))
}

// TestProbeManyDatabases checks that a request visits only some databases, and still finds those that have changed.
func TestProbeManyDatabases(t *testing.T) {
	const databases = 30
	r := newRig(t, "15", nil).primary()
	for i := range databases {
		r.sql(fmt.Sprintf("CREATE DATABASE d%02d", i))
	}
	var failed []string
	var visited int
	var isOverdue bool
	probe := func(repeated bool) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		failed, visited, isOverdue = nil, 0, false
		for _, result := range r.Probe(ctx, feature.ProbeOptions{Commit: true, Login: true, Repeated: repeated}) {
			require.NotEqual(t, feature.ProbeUnknown, result.Outcome, "%+v", result)
			isOverdue = isOverdue || result.Overdue
			if result.Outcome == feature.ProbeFailed {
				failed = append(failed, string(result.Kind)+" "+result.Target)
			} else if result.Kind == feature.ProbeLogin && result.Target != "" {
				visited++
			}
		}
		slices.Sort(failed)
	}
	probe(false)
	require.Less(t, visited, databases/2)
	require.True(t, isOverdue)
	probe(true)
	require.False(t, isOverdue)

	r.sql("ALTER DATABASE d27 SET default_transaction_read_only = on")
	r.sql("ALTER DATABASE d28 ALLOW_CONNECTIONS false")
	r.must(r.client.LocalConnector(nil).Exec(t.Context(), "d29", "CREATE UNLOGGED TABLE public.cache ()"))
	for range 3 {
		probe(false)
		require.Equal(t, []string{"logged d29", "login d28", "writable d27"}, failed)
		require.Less(t, visited, databases/2)
	}
	r.sql("ALTER DATABASE d27 RESET ALL")
	r.sql("ALTER DATABASE d28 ALLOW_CONNECTIONS true")
	r.must(r.client.LocalConnector(nil).Exec(t.Context(), "d29", "DROP TABLE public.cache; CHECKPOINT"))
	probe(false)
	require.Empty(t, failed)
}

// TestScanOfManySequencesContinues checks that requests alone reach the last sequence, although none has the time for all.
func TestScanOfManySequencesContinues(t *testing.T) {
	r := newRig(t, "15", nil).primary()
	r.createMany("", 30000, "CREATE SEQUENCE public.s%s AS int")
	r.sql("SELECT setval('public.s30000', 2139000000)")
	var in feature.Indicators
	requests := 0
	r.eventually("the sequence is found", func() bool { requests++; in = r.sample(); return len(in.Sequences) > 0 })
	t.Logf("found after %d requests", requests)
	require.Equal(t, "public.s30000", in.Sequences[0].Name)
}

// TestDumpAmongManyTables has more tables than the lock table holds, all of them newer than the backup. TABLES=n changes their number.
func TestDumpAmongManyTables(t *testing.T) {
	tables, err := strconv.Atoi(cmp.Or(os.Getenv("TABLES"), "20000"))
	require.NoError(t, err)
	r := newBackedUpRig(t, "15", nil)
	ctx := t.Context()
	r.takeBackup()
	r.createMany("", tables, "CREATE TABLE public.t%s (v int)")
	r.run("CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE typed (m mood)", "CREATE TABLE plain (id serial PRIMARY KEY)")
	recovery := r.flush()
	r.run("DROP TYPE mood CASCADE")
	timed := func(what string, f func() error) {
		began := time.Now()
		r.must(f())
		t.Logf("%s: %v", what, time.Since(began))
	}
	timed("copy", func() error { _, err := r.create("c", feature.PurposeInspect, recovery, backup.Target{}); return err })
	for _, c := range [][2]string{{"plain", "plain_pkey"}, {"typed", "CREATE TYPE public.mood"}} {
		var script bytes.Buffer
		timed("dump of "+c[0], func() error { return r.copier.DumpTables(ctx, "c", "postgres", c[:1], false, &script) })
		require.Contains(t, script.String(), c[1])
		require.NotContains(t, script.String(), "public.t1")
	}

	timed("test copy", func() error { _, err := r.create("t", feature.PurposeTest, recovery, backup.Target{}); return err })
	timed("restore test", func() error {
		findings, err := r.copier.VerifyCopy(ctx, "t", backup.Query{})
		require.Empty(t, findings)
		return err
	})
	timed("deep check", func() error {
		v := feature.Of(r.Capabilities()).Verify.Verify(ctx, feature.VerifyOptions{})
		require.Empty(t, v.Damage)
		require.Empty(t, v.Incomplete)
		return nil
	})
}

// smallLockTable gives a server room for about 1,000 locks.
var smallLockTable = map[string]string{"max_connections": "25", "max_locks_per_transaction": "32", "max_worker_processes": "2",
	"max_wal_senders": "3", "autovacuum_max_workers": "1", "fsync": "off"}

// testUpgradeOfManyTables has several times more tables, sequences and views than the lock table holds. TABLES=n changes their number.
func testUpgradeOfManyTables(t *testing.T, from string, target feature.UpgradeTarget) {
	tables, err := strconv.Atoi(cmp.Or(os.Getenv("TABLES"), "3000"))
	require.NoError(t, err)
	ctx := t.Context()
	a := newRig(t, from, nil)
	a.must(a.Initdb(ctx, nil))
	s := a.settings()
	maps.Copy(s.Parameters, smallLockTable)
	a.start(postgres.RolePrimary, s, postgres.Upstream{})
	a.must(a.PrepareCluster(ctx))
	a.createMany("", tables, "CREATE TABLE public.t%s (v int)")
	a.createMany("", min(tables, 3000), "CREATE SEQUENCE public.s%1$s; CREATE VIEW public.v%1$s AS TABLE public.t%1$s")
	a.sql("SELECT lo_from_bytea(4711, 'large')")
	b := newRig(t, from, nil)
	b.must(b.Clone(ctx, a.source(), nil))
	b.start(postgres.RoleReplica, s, a.asUpstream())

	began := time.Now()
	check, err := a.CheckUpgrade(ctx, target)
	require.NoError(t, err)
	require.Empty(t, check.Blockers)
	require.Positive(t, check.Outage)
	t.Logf("the dry run took %v, and predicts an outage of %v", time.Since(began), check.Outage)

	a.must(a.PrepareUpgrade(ctx, upgradeID, target))
	b.must(b.PrepareUpgrade(ctx, upgradeID, target))
	b.waitRows(a)
	began = time.Now()
	a.stopLikeGuard()
	result, err := a.UpgradePrimary(ctx, upgradeID)
	require.NoError(t, err)
	a.must(a.CommitUpgrade(ctx, upgradeID))
	a.start(postgres.RolePrimary, s, postgres.Upstream{})
	t.Logf("the outage took %v", time.Since(began))

	// A standby does not start with a smaller lock table than pg_control records.
	b.until("the shutdown checkpoint is replayed", func(st postgres.Status) bool { return st.Replayed > result.Checkpoint.LSN })
	b.stopLikeGuard()
	b.must(b.RelinkStandby(ctx, upgradeID, bytes.NewReader(a.upgradeStream())))
	b.must(b.CommitUpgrade(ctx, upgradeID))
	b.start(postgres.RoleReplica, s, a.asUpstream())
	last := fmt.Sprint("public.t", tables)
	a.sql("INSERT INTO " + last + " VALUES (7)")
	b.waitRows(a)
	require.Equal(t, "7", b.sql("TABLE "+last))
	require.Equal(t, "32", b.sql("SHOW max_locks_per_transaction"))
}

// TestLoadOfManyTables restores a database that needs ten times more locks than the lock table holds.
func TestLoadOfManyTables(t *testing.T) {
	tables, err := strconv.Atoi(cmp.Or(os.Getenv("TABLES"), "2200"))
	require.NoError(t, err)
	ctx := t.Context()
	r := newBackedUpRig(t, "15", nil)
	r.stopLikeGuard()
	maps.Copy(r.parameters.Parameters, smallLockTable)
	r.start(postgres.RolePrimary, r.parameters, postgres.Upstream{})
	r.takeBackup()
	r.run("CREATE ROLE alice; CREATE ROLE bob; CREATE ROLE reader", "CREATE DATABASE shop")
	r.createMany("shop", tables/2, `CREATE TABLE public.a%1$s (id serial PRIMARY KEY, v text); ALTER TABLE public.a%1$s OWNER TO alice;
		COMMENT ON TABLE public.a%1$s IS 'of alice'`)
	r.sqlIn("shop", "CREATE TABLE public.parent (v int) PARTITION BY LIST (v)")
	r.createMany("shop", tables/2, "CREATE TABLE public.p%1$s PARTITION OF public.parent FOR VALUES IN (%1$s); CREATE SEQUENCE public.s%1$s")
	r.sqlIn("shop", `INSERT INTO public.parent VALUES (1), (2); GRANT SELECT ON public.p1 TO reader;
		CREATE TABLE public.mixed (); CREATE TABLE public.child () INHERITS (public.mixed); ALTER TABLE public.child OWNER TO bob`)
	const catalogSQL = `SELECT md5(string_agg(concat(relname, relowner::regrole, relacl, obj_description(oid, 'pg_class')), '' ORDER BY relname))
		FROM pg_class WHERE relnamespace = 'public'::regnamespace`
	want := r.sqlIn("shop", catalogSQL)
	_, err = r.create("c", feature.PurposeInspect, r.flush(), backup.Target{})
	r.must(err)
	var database, partitions bytes.Buffer
	r.must(r.copier.DumpTables(ctx, "c", "shop", nil, false, &database))
	r.must(r.copier.DumpTables(ctx, "c", "shop", []string{"parent"}, false, &partitions))
	load := func(script bytes.Buffer, o feature.DumpLoadOptions) error {
		began := time.Now()
		loaded, err := feature.Of(r.Capabilities()).Load(ctx, &script, o)
		t.Logf("the load took %v", time.Since(began))
		require.Empty(t, loaded.Warnings)
		require.Equal(t, "0", r.sql("SELECT count(*) FROM pg_roles WHERE rolname LIKE 'pgregent_load%'"))
		return err
	}

	r.run("DROP DATABASE shop", "DROP ROLE reader")
	require.ErrorIs(t, load(database, feature.DumpLoadOptions{}), sqldump.ErrPartial, "the last statement fails")
	require.Equal(t, "0", r.sql("SELECT count(*) FROM pg_database WHERE datname = 'shop'"))

	r.run("CREATE ROLE reader")
	r.must(load(database, feature.DumpLoadOptions{}))
	require.Equal(t, want, r.sqlIn("shop", catalogSQL))

	require.ErrorContains(t, load(partitions, feature.DumpLoadOptions{Database: "postgres"}), "max_locks_per_transaction")
	r.must(load(partitions, feature.DumpLoadOptions{Suffix: "_old"}))
	require.Equal(t, []string{"2"}, r.sqlIn("shop", "SELECT count(*) FROM public.parent_old"))
}

// TestAgentDoesNotFillStatementLog checks the sessions that the agent opens regularly.
func TestAgentDoesNotFillStatementLog(t *testing.T) {
	ctx := t.Context()
	r := newRig(t, "15", nil)
	r.must(r.Initdb(ctx, nil))
	s := r.settings()
	maps.Copy(s.Parameters, map[string]string{"log_statement": "all", "log_min_duration_statement": "0"})
	r.start(postgres.RolePrimary, s, postgres.Upstream{})
	before := r.proc.Log()
	features := feature.Of(r.Capabilities())
	require.True(t, r.Observe(ctx).Responding)
	require.Equal(t, feature.SessionPassed, features.ProbeSessions.ProbeSession(ctx).Outcome)
	r.Probe(ctx, feature.ProbeOptions{Commit: true, Login: true})
	r.sample()
	_, err := features.Profile.Profile(ctx)
	r.must(err)
	_, err = r.SyncSlots(ctx, postgres.DesiredSlots{Wanted: map[string]postgres.DesiredSlot{"other": {}}})
	r.must(err)
	require.NotContains(t, strings.TrimPrefix(r.proc.Log(), before), "SELECT")
	r.sql("SELECT 'application'")
	require.Contains(t, r.proc.Log(), "SELECT 'application'")
}
