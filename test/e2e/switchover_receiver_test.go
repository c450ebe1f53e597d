package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// anyLag effectively disables maximum_lag_on_failover.
const anyLag = fastConfig + "\n    maximum_lag_on_failover: 1000000000000"

// TestSwitchoverReceiverFrozen freezes the target's WAL receiver, which the primary does not notice before
// wal_sender_timeout. The switchover must fail with the reason, without an outage or lost writes.
func TestSwitchoverReceiverFrozen(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: anyLag,
		Parameters: []string{"wal_sender_timeout: 8s"}})
	c.StartAll()
	old := c.AwaitReady()
	target := c.OtherNodes(old)[0]
	w := c.StartWriterOn([]*rig.Node{old})
	freezeReceiver(t, target)
	before := w.AckedCount()
	rig.Eventually(t, 20*time.Second, "writes that the candidate has not received",
		func() bool { return w.AckedCount() > before+100 })

	began := time.Now()
	code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, old.Name, target.Name))
	t.Logf("response %d after %v: %s", code, time.Since(began), text)
	require.Equal(t, http.StatusServiceUnavailable, code, text)
	require.Contains(t, text, "Switchover failed: ")
	require.Contains(t, text, target.Name)
	require.Less(t, w.AwaitLongestOutage(began, 20*time.Second), delayedSwitchover,
		"the primary must not be stopped for a candidate that receives no WAL")
	require.True(t, old.IsPrimary())
	require.Zero(t, w.LostWrites())
}

// TestSwitchoverReceiverFrozenLate freezes the WAL receiver just before the primary shuts down. The target lacks
// commits and must not be promoted. The old leader terminates the processes that wait for it and resumes.
func TestSwitchoverReceiverFrozenLate(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o755)) // the daemon's scripts read it
	pid := filepath.Join(dir, "pid")
	script := filepath.Join(dir, "before_stop")
	// The script freezes the receiver and then waits, so that some writes do not reach the target.
	require.NoError(t, os.WriteFile(script, []byte("#!/bin/sh\ntest -s "+pid+" && kill -STOP $(cat "+pid+
		") && sleep 1\nexit 0\n"), 0o755))
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: anyLag,
		ExtraConfig: "  before_stop: " + script + "\n"})
	c.StartAll()
	old := c.AwaitReady()
	target := c.OtherNodes(old)[0]
	w := c.StartWriter()
	require.NoError(t, os.WriteFile(pid, []byte(fmt.Sprint(target.WALReceiverPID())), 0o600))

	began := time.Now()
	code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, old.Name, target.Name))
	t.Logf("response %d after %v: %s", code, time.Since(began), text)
	require.Equal(t, http.StatusServiceUnavailable, code, text)
	require.Regexp(t, target.Name+" (has )?received WAL only up to", text)
	outage := w.AwaitLongestOutage(began, 30*time.Second)
	t.Logf("outage %v", outage)
	require.Less(t, outage, 12*time.Second)
	rig.Eventually(t, 10*time.Second, "the former leader resumes", old.IsPrimary)
	require.Zero(t, w.LostWrites())
}

// freezeReceiver suspends the node's WAL receiver until the test ends.
func freezeReceiver(t *testing.T, d *rig.Node) {
	t.Helper()
	pid := d.WALReceiverPID()
	require.NotZero(t, pid)
	require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	t.Cleanup(func() {
		if d.IsServerPID(pid) {
			_ = syscall.Kill(pid, syscall.SIGCONT)
		}
	})
}
