package operate

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestCrashRecoveryIsShown suspends the crash recovery of a leader that cannot fail over, and checks that list and
// explain show its cause and progress.
func TestCrashRecoveryIsShown(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, Parameters: []string{"checkpoint_timeout: 1h"},
		BootstrapDCS: fastTimes + "\n    synchronous_mode: quorum\n    crash_failover_threshold: 1048576"})
	c.StartAll()
	leader := c.AwaitReady()
	const maxCrashes = 4
	startup := suspendCrashRecovery(t, c, leader)
	for n := 1; startup == 0; n++ {
		require.Less(t, n, maxCrashes, "every recovery ended before it could be suspended")
		require.Same(t, leader, c.AwaitReady())
		startup = suspendCrashRecovery(t, c, leader)
	}
	progress := regexp.MustCompile(`crash recovery, [1-9]\d* of \d+ MB`)
	var list string
	rig.Eventually(t, time.Minute, "list shows the progress", func() bool {
		list = pgregent(t, leader, "list")
		return progress.MatchString(list)
	})
	explain := pgregent(t, leader, "explain")
	t.Logf("%s\n%s", list, explain)
	require.Regexp(t, progress, explain)
	for _, text := range []string{list, explain} {
		require.Regexp(t, `not\s+failing\s+over`, text)
	}
	require.NoError(t, syscall.Kill(startup, syscall.SIGCONT))
	require.Same(t, leader, c.AwaitReady())
}

// suspendCrashRecovery writes WAL, kills the leader's postmaster and suspends the process that replays that WAL. It returns
// the process ID, or 0 if recovery ended first.
func suspendCrashRecovery(t *testing.T, c *rig.Cluster, leader *rig.Node) (startup int) {
	conn, err := pgx.Connect(t.Context(), c.DSN())
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	position := func() wal.LSN {
		var text string
		require.NoError(t, conn.QueryRow(t.Context(), "SELECT pg_current_wal_flush_lsn()::text").Scan(&text))
		lsn, err := wal.ParseLSN(text)
		require.NoError(t, err)
		return lsn
	}
	const segmentSize = 16 << 20
	stopAt := wal.Timeline(1).SegmentName(position()+segmentSize, segmentSize)
	_, err = conn.Exec(t.Context(), "DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT generate_series(1, 2000000)")
	require.NoError(t, err)
	end := position()
	rig.Eventually(t, time.Minute, "the leader publishes its position", func() bool {
		key, _ := c.State().Member(leader.Name)
		return key.Location >= end
	})

	crashed := leader.PostmasterPID()
	require.NoError(t, syscall.Kill(crashed, syscall.SIGKILL))
	rig.Eventually(t, time.Minute, "recovery is under way", func() bool {
		for _, pid := range leader.ServerPIDs() {
			title, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			if _, segment, ok := bytes.Cut(title, []byte("startup recovering ")); ok && string(segment) >= stopAt {
				startup = pid
			}
		}
		postmaster := leader.PostmasterPID()
		return startup != 0 || postmaster != 0 && postmaster != crashed && leader.IsPrimary()
	})
	if startup == 0 || syscall.Kill(startup, syscall.SIGSTOP) != nil {
		return 0
	}
	return startup
}
