package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestPrivilegedEarlyFailover checks that, with synchronous replication, a failed machine is replaced before its lease
// expires and a partitioned one acknowledges nothing afterwards. PROVE=full runs more rounds and compares with Patroni
// at its default and its shortest timings.
func TestPrivilegedEarlyFailover(t *testing.T) {
	rounds := 2
	if os.Getenv("PROVE") == "full" {
		rounds = 20
		for name, times := range map[string]string{"Patroni30": "\n    ttl: 30\n    loop_wait: 10\n    retry_timeout: 10",
			"Patroni20": "\n    ttl: 20\n    loop_wait: 1\n    retry_timeout: 3"} {
			t.Run(name, func(t *testing.T) {
				c := rig.New(t, rig.Options{PGVersion: "18", Nodes: 3,
					BootstrapDCS: times + "\n    synchronous_mode: quorum"})
				for _, d := range c.Nodes {
					d.UsePatroni()
				}
				c.StartAll()
				loseLeaders(t, c, 5, (*rig.Node).KillMachine, (*rig.Node).Start)
			})
		}
	}
	machines := rig.NewSwitch(t, 3)
	c := rig.New(t, rig.Options{PGVersion: "18", Nodes: 3, BootstrapDCS: fastConfig + "\n    synchronous_mode: quorum",
		Machines: machines})
	c.StartAll()
	plug := func(in bool) func(*rig.Node) {
		return func(d *rig.Node) { machines[slices.Index(c.Nodes, d)].SetPlugged(t, in) }
	}
	load := []*rig.Writer{c.StartWriter(), c.StartWriter(), c.StartWriter()}
	for _, lost := range []struct {
		what       string
		fail, back func(*rig.Node)
	}{{"Killed", (*rig.Node).KillMachine, (*rig.Node).Start}, {"CutOff", plug(false), plug(true)}} {
		t.Run(lost.what, func(t *testing.T) {
			outages := loseLeaders(t, c, rounds, lost.fail, lost.back)
			require.Less(t, middle(outages), 5*time.Second, "expected about 1.5 s on an idle machine")
			require.Less(t, slices.Max(outages), 8*time.Second)
		})
	}
	for _, w := range load {
		w.Stop()
		require.Zero(t, w.LostWrites())
	}
}

// awaitRenewals waits until the lease record has changed twice, so that every running member has seen a renewal. It
// returns at once in a Patroni cluster, which has no such record.
func awaitRenewals(t *testing.T, c *rig.Cluster) {
	t.Helper()
	for range 2 {
		before, err := c.Store.Get("lease")
		if err != nil {
			return
		}
		rig.Eventually(t, 30*time.Second, "the lease is renewed", func() bool {
			now, err := c.Store.Get("lease")
			return err == nil && now.Value != before.Value
		})
	}
}

// loseLeaders fails successive leaders and returns the write outage of each round.
func loseLeaders(t *testing.T, c *rig.Cluster, rounds int, fail, back func(*rig.Node)) (outages []time.Duration) {
	t.Helper()
	ready := func() { // enough voters to replace the leader
		c.AwaitHealthy(90 * time.Second)
		rig.Eventually(t, 40*time.Second, "both standbys are synchronous", func() bool {
			_, body := c.AwaitLeader().Get("/cluster")
			return strings.Count(fmt.Sprint(body), "quorum_standby") == 2
		})
		awaitRenewals(t, c) // A member that has just started has to see one before it fails over early (rule R17).
	}
	for range rounds {
		ready()
		old, began := c.AwaitLeader(), time.Now()
		fail(old)
		w := c.StartWriterOn(c.OtherNodes(old)) // connections to the old leader may hang
		outages = append(outages, w.FirstAckAt().Sub(began).Round(time.Millisecond))
		w.Stop()
		require.Zero(t, w.LostWrites())
		back(old)
	}
	ready()
	t.Logf("write outage: median %v, maximum %v", middle(outages), slices.Max(outages))
	return outages
}

// TestPrivilegedNoNeedlessFailover checks that there is no failover when the leader is busy, briefly stalled,
// hard to reach, or briefly without the DCS. With PROVE=full it needs an hour and 30 GB.
func TestPrivilegedNoNeedlessFailover(t *testing.T) {
	during, clients, dirty := 3*time.Second, 20, 8 // MB that a checkpoint has to write
	if os.Getenv("PROVE") == "full" {
		during, clients, dirty = 15*time.Minute, 200, 2048
		var disk unix.Statfs_t
		require.NoError(t, unix.Statfs(t.TempDir(), &disk))
		require.NotEqual(t, unix.TMPFS_MAGIC, int(disk.Type), "the test would use too much memory: set TMPDIR to a "+
			"short path on a disk, such as /tmp")
	}
	network := rig.NewNet(t, 4, func(int, int) time.Duration { return 0 })
	c := rig.New(t, rig.Options{PGVersion: "18", Nodes: 3, BootstrapDCS: fastConfig + "\n    synchronous_mode: quorum",
		MaxConnections: 250, Machines: []*rig.Namespace{network.Namespace(1), network.Namespace(2), network.Namespace(3)}})
	for _, d := range c.Nodes {
		d.ReplaceInConfig("shared_buffers: 16MB", fmt.Sprintf("shared_buffers: %dMB\n    max_wal_size: 8GB", dirty*5/4+16))
	}
	c.StartAll()
	w, leader := c.StartWriter(), c.AwaitLeader()
	for pid, nice := range map[int]int{leader.Cmd.Process.Pid: -10, leader.GuardPIDs()[0]: -20, leader.PostmasterPID(): 0} {
		got, err := unix.Getpriority(unix.PRIO_PROCESS, pid)
		require.NoError(t, err)
		require.Equal(t, nice, 20-got, "scheduling priority: guard, then agent, then PostgreSQL")
		group, err := os.ReadFile(fmt.Sprintf("/proc/%d/autogroup", pid))
		require.NoError(t, err)
		require.True(t, len(group) == 0 || strings.HasSuffix(string(group), fmt.Sprintf("nice %d\n", nice)),
			string(group))
	}
	every := func(pause time.Duration, do func()) {
		for until := time.Now().Add(during); time.Now().Before(until); rig.Sleep(t.Context(), pause) {
			do()
		}
	}
	signal := func(sig syscall.Signal) {
		for _, pid := range append(leader.GuardAndServerPIDs(), leader.Cmd.Process.Pid) {
			_ = syscall.Kill(pid, sig)
		}
	}
	for _, fault := range []struct {
		what string
		is   func()
	}{
		{"Crowd", func() {
			every(0, func() {
				checkpoint := fillBuffers(t, c, dirty) // first: under load this would take half an hour
				var all []*rig.Writer
				for range clients {
					all = append(all, c.StartWriterOn([]*rig.Node{leader}))
				}
				rig.Sleep(t.Context(), during/6) // the duration of the load
				checkpoint()
				rig.Sleep(t.Context(), during/6) // the duration of the load
				for _, w := range all {
					w.Stop()
				}
			})
		}},
		{"Pauses", func() {
			every(time.Second, func() {
				signal(syscall.SIGSTOP)
				rig.Sleep(t.Context(), 300*time.Millisecond) // the duration of the fault
				signal(syscall.SIGCONT)
			})
		}},
		{"Loss", func() {
			network.SetPacketLoss(100)
			defer network.SetPacketLoss(0)
			rig.Sleep(t.Context(), during) // the duration of the fault
		}},
		{"Elections", func() {
			every(min(during/2, time.Minute), func() {
				rig.FreezeAll(c.Store)
				rig.Sleep(t.Context(), 1500*time.Millisecond) // the duration of the fault
				rig.ThawAll(c.Store)
			})
		}},
	} {
		t.Run(fault.what, func(t *testing.T) {
			began := time.Now()
			fault.is()
			alarms := 0
			for _, d := range c.OtherNodes(leader) {
				log, err := os.ReadFile(d.LogPath())
				require.NoError(t, err)
				alarms += strings.Count(string(log), "stopped streaming from unreachable leader")
			}
			t.Logf("%d false alarms so far; longest gap between commits %v", alarms,
				w.AwaitLongestOutage(began, 30*time.Second).Round(time.Millisecond))
			_, status := leader.Get("/patroni")
			require.Equal(t, "primary", status["role"])
			require.EqualValues(t, 1, status["pgregent"].(map[string]any)["epoch"])
		})
	}
	w.Stop()
	require.Zero(t, w.LostWrites())
}

// fillBuffers dirties the given number of megabytes on the leader and returns a function that runs a checkpoint.
func fillBuffers(t *testing.T, c *rig.Cluster, megabytes int) (checkpoint func()) {
	t.Helper()
	var conn *pgx.Conn
	rig.Eventually(t, time.Minute, "a connection succeeds during the connection storm", func() (ok bool) {
		var err error
		conn, err = pgx.Connect(t.Context(), c.DSN())
		return err == nil
	})
	do := func(sql string) {
		_, err := conn.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	written := func() (buffers int) {
		require.NoError(t, conn.QueryRow(t.Context(), "SELECT buffers_written FROM pg_stat_checkpointer").Scan(&buffers))
		return buffers
	}
	do("DROP TABLE IF EXISTS dirty")
	do("CREATE TABLE dirty (filler text)")
	do("ALTER TABLE dirty ALTER filler SET STORAGE PLAIN") // 1,900 bytes per row, four rows per page
	do("CHECKPOINT")
	before := written()
	do(fmt.Sprintf("INSERT INTO dirty SELECT repeat('x', 1900) FROM generate_series(1, %d)", megabytes*128*4))
	return func() {
		defer func() { require.NoError(t, conn.Close(t.Context())) }()
		began := time.Now()
		do("CHECKPOINT")
		took := time.Since(began).Round(time.Millisecond)
		rig.Eventually(t, time.Minute, "the checkpoint appears in the statistics", func() bool {
			return (written()-before)/128 >= megabytes*9/10
		})
		t.Logf("a checkpoint wrote %d MB in %v", (written()-before)/128, took)
	}
}
