package lifecycle

import (
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/problemcode"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestSubscriberFailover checks that no command promises the rows of a subscription, and that the printed remedy keeps a
// row that only the lost leader had received.
func TestSubscriberFailover(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1", "--set", "synchronous_mode_strict=true")
	pg2 := c.Join("pg2")
	c.Join("pg3")
	c.AwaitHealthy()
	publisher := c.Subscribe("")
	awaitCommandOutput(t, pg1, "subscription orders", "whatif", "--lost", "pg1")
	finding := awaitFinding(pg1, "subscription_asynchronous")
	require.True(t, checkResult(pg1).Failover.MayLoseCommits)

	c.Exec(strings.Split(finding.Remedy, "`")[1])
	awaitCheckOK(pg1)
	require.Equal(t, []string{"orders"}, checkResult(pg1).Failover.Subscriptions)
	publisher.Cluster.Exec("INSERT INTO t VALUES (1)")
	pg2.AwaitValue("SELECT count(*) FROM t", "1")

	for _, sender := range strings.Fields(selectText(pg1, "string_agg(pid::text, ' ') FROM pg_stat_replication")) {
		pid, err := strconv.Atoi(sender)
		require.NoError(t, err)
		require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	}
	publisher.Cluster.Exec("INSERT INTO t VALUES (2)")
	pg1.AwaitValue("SELECT wait_event FROM pg_stat_activity JOIN pg_stat_subscription USING (pid)", "SyncRep")
	pg1.Kill()
	publisher.Cluster.Exec("INSERT INTO t VALUES (3)")
	pg2.AwaitValue("SELECT array_agg(i ORDER BY i) FROM t", "{1,2,3}")
	initrig.Await(func() bool { out, _ := pg2.Command("explain"); return strings.Contains(out, "failover from pg1") })
	require.Contains(t, strings.Join(strings.Fields(pg2.Run("explain")), " "), "subscription orders may be missing")
}

// TestConflictDetectionSlot checks that a former primary does not hold back vacuum with the slot of retain_dead_tuples.
func TestConflictDetectionSlot(t *testing.T) {
	c := initrig.New(t)
	c.BinDir = postgrestest.BinDir(t, "19")
	pg1 := c.Init("pg1", "--set", "postgresql.parameters.hot_standby_feedback=on", "--set", "postgresql.parameters.track_commit_timestamp=on")
	pg2 := c.Join("pg2")
	c.AwaitHealthy()
	c.Subscribe(", retain_dead_tuples, synchronous_commit = on")
	const countSlot = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'pg_conflict_detection' AND xmin IS NOT NULL"
	pg1.AwaitValue(countSlot, "1")
	require.NotContains(t, checkResult(pg1).Text(), "pg_conflict_detection")

	require.NotContains(t, pg1.Run("switchover", "--candidate", "pg2", "--force"), "pg_conflict_detection")
	c.AwaitHealthy()
	pg2.AwaitValue(countSlot, "1")
	pg1.AwaitValue(countSlot, "0")
	c.Exec("DROP SUBSCRIPTION orders")
	xid := selectText(pg2, "txid_current()::text")
	pg2.AwaitValue("SELECT bool_and(xmin::text::bigint > "+xid+") FROM pg_replication_slots", "t")
}

// TestOutputPluginNotAllowedOnStandby checks that check and a switchover say that a standby would refuse a consumer.
func TestOutputPluginNotAllowedOnStandby(t *testing.T) {
	c := initrig.New(t)
	c.BinDir = postgrestest.BinDir(t, "18")
	pg1 := c.Init("pg1", "--set", "postgresql.parameters.wal_level=logical")
	pg1.Run("edit-config", "--force", "--protected", "--pg", "output_plugin_libraries=pgoutput")
	c.Join("pg2")
	c.AwaitHealthy()
	c.Exec("ALTER SYSTEM SET output_plugin_libraries = pgoutput, test_decoding")
	c.Exec("SELECT pg_reload_conf()")
	pg1.Run("edit-config", "--force", "-s", "slots.l.type=logical", "-s", "slots.l.database=postgres", "-s", "slots.l.plugin=test_decoding")
	finding := awaitFinding(pg1, problemcode.WorseThanLeader)
	require.Equal(t, "pg2", finding.Member)
	require.Contains(t, finding.Cause, "test_decoding")
	awaitCommandOutput(t, pg1, "would refuse the consumers", "switchover", "--candidate", "pg2", "--dry-run")

	c.Exec("ALTER SYSTEM RESET output_plugin_libraries")
	c.Exec("SELECT pg_reload_conf()")
	require.Equal(t, "pg1", awaitFinding(pg1, "plugin_not_allowed").Member)
}
