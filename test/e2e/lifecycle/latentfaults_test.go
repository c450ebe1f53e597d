package lifecycle

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/diagnose/check"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestLatentFaults injects faults with which every server keeps running and replicating.
func TestLatentFaults(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1", "--set", "postgresql.parameters.max_prepared_transactions=2")
	pg2 := c.Join("pg2")
	pg3 := c.Join("pg3")
	c.AwaitHealthy()
	admin := execAndKeepSession(t, pg1, "CREATE TABLE t (i int PRIMARY KEY); CREATE TABLE other ()")
	// remedy waits for a finding with the evidence, and runs its first statement.
	remedy := func(evidence string) {
		t.Helper()
		var result check.Result
		i := -1
		initrig.Await(func() bool {
			result = checkResult(pg1)
			i = slices.IndexFunc(result.Findings, func(f check.Finding) bool {
				// The forecast repeats the cause of another finding, and refers to that finding's remedy.
				return strings.Contains(f.Cause, evidence) && f.Code != "failover_impossible"
			})
			return i >= 0
		})
		require.GreaterOrEqual(t, i, 0, result.Text())
		t.Log(result.Findings[i])
		_, err := admin.Exec(t.Context(), strings.Split(result.Findings[i].Remedy, "`")[1])
		require.NoError(t, err)
	}
	startWaiting := func(sql string) {
		conn := execAndKeepSession(t, pg1, "SELECT 1")
		conn.PgConn().Exec(t.Context(), sql) // The result is never read.
	}

	t.Log("only transactions that block applications are reported")
	// The oldest blocker is reported first, so a false alarm about these would hide the others.
	execAndKeepSession(t, pg1, "BEGIN; INSERT INTO t VALUES (-1); PREPARE TRANSACTION 'harmless'")
	execAndKeepSession(t, pg1, "CREATE TEMP TABLE mine (); COMMIT; BEGIN; LOCK mine; CREATE TABLE new (); SELECT pg_advisory_lock(1)")
	startWaiting("SELECT pg_advisory_lock(1)")
	execAndKeepSession(t, pg1, "BEGIN; INSERT INTO t VALUES (0); PREPARE TRANSACTION 'orphan'")
	startWaiting("INSERT INTO t VALUES (0)")
	execAndKeepSession(t, pg1, "BEGIN; LOCK other")
	require.NotContains(t, checkResult(pg1).Text(), "lock_held", "the locks are recent")
	remedy("'orphan'")
	remedy("public.other")
	awaitCheckOK(pg1)

	t.Log("a standby that cannot be promoted passes on a commit that only it has")
	c.Exec("SELECT pg_switch_wal()") // A transfer does not cross segments.
	c.Exec("INSERT INTO t VALUES (1)")
	pg2.AwaitValue("SELECT max(i) FROM t", "1")
	pg3.AwaitValue("SELECT max(i) FROM t", "1")
	walDir := filepath.Join(pg2.Dir, "data", "pg_wal")
	require.NoError(t, os.Chmod(walDir, 0o500))
	defer func() { require.NoError(t, os.Chmod(walDir, 0o700)) }()
	awaitCommandOutput(t, pg1, "it is degraded", "switchover", "--candidate", "pg2", "--dry-run")
	sender, err := strconv.Atoi(selectText(pg1, "pid::text FROM pg_stat_replication WHERE application_name = 'pg3'"))
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(sender, syscall.SIGSTOP))
	c.Exec("INSERT INTO t VALUES (2)")
	pg1.Kill()
	pg3.AwaitValue("SELECT pg_is_in_recovery()::text", "false")
	pg3.AwaitValue("SELECT max(i) FROM t", "2")
}
