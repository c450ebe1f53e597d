package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// awaitPin waits until the lease record has the pin, or lacks it.
func awaitPin(t *testing.T, c *rig.Cluster, pinned bool) {
	t.Helper()
	rig.Eventually(t, time.Minute, fmt.Sprint("the record's pin is ", pinned), func() bool {
		key, _ := c.Store.Get(lease.KeyLease)
		record, err := lease.ParseRecord([]byte(key.Value))
		return err == nil && record.Pinned == pinned
	})
}

// readUntilStopped reads from a member, in one standing session and in a new one for each query. stop returns when the last query
// that was answered had been sent.
func readUntilStopped(t *testing.T, d *rig.Node) (stop func() time.Time) {
	ctx, cancel := context.WithCancel(t.Context())
	standing := connectTo(t, d)
	var readers sync.WaitGroup
	var lastSentAt [2]time.Time
	read := func(conn *pgx.Conn, last *time.Time) {
		if sentAt := time.Now(); conn.Ping(ctx) == nil {
			*last = sentAt
		}
	}
	readers.Go(func() {
		for ; ctx.Err() == nil; rig.Sleep(ctx, time.Millisecond) { // paces the load
			read(standing, &lastSentAt[0])
		}
	})
	readers.Go(func() {
		for ; ctx.Err() == nil; rig.Sleep(ctx, 10*time.Millisecond) { // paces the load
			login, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
			if conn, err := pgx.ConnectConfig(login, standing.Config()); err == nil {
				read(conn, &lastSentAt[1])
				_ = conn.Close(ctx)
			}
			cancel()
		}
	})
	return func() time.Time {
		cancel()
		readers.Wait()
		require.NotContains(t, lastSentAt, time.Time{}, "a reader has never been answered")
		if lastSentAt[0].After(lastSentAt[1]) {
			return lastSentAt[0]
		}
		return lastSentAt[1]
	}
}

// cutOffLeader leaves the leader only its clients, and requires that it serves none of them once a standby has been promoted.
func (v *virtual) cutOffLeader(fromDCS bool) {
	t, old := v.t, v.AwaitReady()
	awaitRenewals(t, v.Cluster)
	awaitPin(t, v.Cluster, false)
	stopReading := readUntilStopped(t, old)
	promotion := v.promotions(v.OtherNodes(old))
	var promotedAt time.Time
	v.move("leader reaches only its clients", 0, func(*rig.Node) {
		old.Isolate()
		if fromDCS {
			require.NoError(t, old.Machine().IP(cutFromDCS(v.Cluster)))
		}
		rig.Eventually(t, time.Minute, "a standby is promoted", func() bool { return len(promotion) > 0 })
		promotedAt = (<-promotion).at
		for _, path := range []string{"/primary", "/leader", "/read-only"} {
			code, _ := old.Get(path)
			require.Equal(t, http.StatusServiceUnavailable, code, path)
		}
	})
	rig.Eventually(t, time.Minute, "the former leader is fenced", func() bool { return len(old.ServerPIDs()) == 0 || !fromDCS })
	require.Less(t, stopReading(), promotedAt, "the former leader has answered a query")
	v.HealPartitions()
	if fromDCS {
		require.NoError(t, old.Machine().IP(strings.Replace(cutFromDCS(v.Cluster), "add", "delete", 1)))
	}
}

func newVirtualWithDefaults(t *testing.T) *virtual {
	v := newVirtual(t, rig.InitDCS)
	v.StartAll()
	leader := v.AwaitReady()
	rig.Eventually(t, time.Minute, "the addresses are assigned", func() bool { return v.count(leader) == 2 })
	v.writer = v.StartWriterOn([]*rig.Node{{Host: v.addresses[0].String(), PGPort: 5432}})
	return v
}

// TestPrivilegedReplacedLeaderServesNothing checks that the sessions, the health checks and the virtual addresses of a leader end
// before its successor is promoted (invariant I28).
//
//make:ci
func TestPrivilegedReplacedLeaderServesNothing(t *testing.T) {
	v := newVirtualWithDefaults(t)
	v.cutOffLeader(true)
}

// TestPrivilegedFaultsUnderTheDefaults runs one fault after the other under a writer on the virtual address. No commit is lost, and
// two machines have the address only for the moment of a switchover.
func TestPrivilegedFaultsUnderTheDefaults(t *testing.T) {
	v := newVirtualWithDefaults(t)
	v.move("switchover", 500*time.Millisecond, func(old *rig.Node) {
		code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q}`, old.Name))
		require.Equal(t, http.StatusOK, code, text)
	})

	lost := v.AwaitReady()
	v.move("machine lost", time.Hour, func(*rig.Node) {
		lost.Machine().SetPlugged(t, false)
		lost.KillMachine()
	})
	lost.Start()
	rig.Eventually(t, time.Minute, "a restarted agent removes leftover addresses", func() bool { return v.count(lost) == 0 })
	lost.Machine().SetPlugged(t, true)

	leader := v.AwaitReady()
	v.Store.Kill(0)
	rig.Sleep(t.Context(), 12*time.Second) // the duration of the fault, which exceeds the ttl
	require.Equal(t, leader.DataDir, v.ask(v.addresses[0]))
	v.Store.Restart(0)

	killed := v.AwaitReady()
	v.move("agent killed", 0, (*rig.Node).Kill)
	killed.Start()

	v.cutOffLeader(true)
	v.cutOffLeader(false) // The leader pins the record, and removes the pin when the standbys ask for that.
	v.AwaitReady()
	v.writer.Stop()
	require.Zero(t, v.writer.LostWrites())
}

// TestPrivilegedReadsGoOnWithoutSuccessor checks that a leader serves reads while its agent is away, and while its standbys are.
func TestPrivilegedReadsGoOnWithoutSuccessor(t *testing.T) {
	v := newVirtualWithDefaults(t)
	leader := v.AwaitLeader()
	requireReads := func() {
		rig.Sleep(t.Context(), lease.MaxPromise) // Every earlier promise expires.
		require.Equal(t, leader.DataDir, v.ask(v.addresses[0]))
	}
	awaitPin(t, v.Cluster, false)
	require.NoError(t, leader.Cmd.Process.Signal(syscall.SIGSTOP))
	requireReads()
	require.NoError(t, leader.Cmd.Process.Signal(syscall.SIGCONT))

	v.writer.Stop()
	for _, standby := range v.OtherNodes(v.AwaitReady()) {
		standby.Machine().SetPlugged(t, false)
	}
	awaitPin(t, v.Cluster, true)
	requireReads()

	t.Log("without the DCS, the leader cannot exclude a successor, and resumes when a standby promises again")
	for _, standby := range v.OtherNodes(leader) {
		standby.Machine().SetPlugged(t, true)
	}
	leader = v.AwaitReady()
	awaitPin(t, v.Cluster, false)
	rules := []string{cutFromDCS(v.Cluster), "rule add ipproto tcp dport 8008 blackhole"}
	require.NoError(t, leader.Machine().IP(rules...))
	rig.Eventually(t, time.Minute, "the addresses are removed", func() bool { return v.count(leader) == 0 })
	for _, rule := range rules {
		require.NoError(t, leader.Machine().IP(strings.Replace(rule, "add", "delete", 1)))
	}
	rig.Eventually(t, time.Minute, "the leader serves again", func() bool { return v.ask(v.addresses[0]) == leader.DataDir })
}
