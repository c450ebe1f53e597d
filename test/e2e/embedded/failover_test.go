package embedded

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// slowFailover is the write outage above which the new primary's log is printed.
const slowFailover = 5 * time.Second

// layout is an arrangement of the DCS under which machines are lost.
type layout struct {
	name    string // must be short: it becomes part of a socket path
	options rig.Options
	// baseline names the layout with an external etcd and as many data members. It is empty for those layouts.
	baseline string
	// before runs when the cluster is ready, just before the primary's machine is lost.
	before func(t *testing.T, c *rig.Cluster, primary *rig.Node)
}

// TestPrivilegedEmbeddedMachineLoss measures the write outage when the primary's machine goes silent under load, with an
// external etcd of three servers on other machines and with the embedded one. No acknowledged commit may be lost. With
// RUNS=20 or more, each median must be at most 1.3 times that with the external etcd.
func TestPrivilegedEmbeddedMachineLoss(t *testing.T) {
	runs := number(t, "RUNS", 1)
	three := rig.Options{Nodes: 3, StoreType: rig.EmbeddedStore}
	nothing := func(*testing.T, *rig.Cluster, *rig.Node) {}
	layouts := []layout{
		{"External", rig.Options{Nodes: 3, DCSServers: 3, EtcdArgs: defaultEtcd()}, "", nothing},
		{"Embedded", three, "External", awaitRaftLeaderAway},
		{"RaftLeader", three, "External", moveRaftLeaderTo},
		{"Restarted", three, "External", restartStandbys},
		// A new primary without a standby waits for one before it commits alone, whatever the DCS.
		{"Pair", rig.Options{Nodes: 2, DCSServers: 3, EtcdArgs: defaultEtcd()}, "", nothing},
		{"Witness", rig.Options{Nodes: 2, Witness: true, StoreType: rig.EmbeddedStore}, "Pair", awaitRaftLeaderAway},
	}
	medians := map[string]time.Duration{}
	for _, l := range layouts {
		t.Run(l.name, func(t *testing.T) {
			outages := loseMachines(t, l, runs)
			t.Logf("write outages: %v", outages)
			slices.Sort(outages)
			medians[l.name] = outages[len(outages)/2]
			t.Logf("median %v", medians[l.name])
		})
	}
	for _, l := range layouts {
		median, external := medians[l.name], medians[l.baseline]
		if median == 0 || external == 0 { // a baseline, not selected, or failed
			continue
		}
		ratio := median.Seconds() / external.Seconds()
		t.Logf("%-10s median %v, %.2f times the external etcd's", l.name, median, ratio)
		if runs >= 20 && ratio > 1.3 {
			t.Errorf("%s: the median is more than 1.3 times that with the external etcd", l.name)
		}
	}
}

// defaultEtcd returns the arguments that make the rig's etcd run with its defaults.
func defaultEtcd() []string { return []string{"--unsafe-no-fsync=false"} }

func loseMachines(t *testing.T, l layout, runs int) (outages []time.Duration) {
	o := l.options
	o.PGVersion = "18"
	o.BootstrapDCS = quorumCommit
	o.Machines = rig.NewSwitch(t, 3)
	c := rig.New(t, o)
	c.StartAll()
	load := []*rig.Writer{c.StartWriter(), c.StartWriter(), c.StartWriter()}
	for range runs {
		c.AwaitHealthy(timeout)
		old := c.AwaitReady()
		awaitRenewals(t, c)
		l.before(t, c, old)
		old.Machine().SetPlugged(t, false) // first, so that no connection is reset
		began := time.Now()
		old.KillMachine()
		w := c.StartWriterOn(c.OtherNodes(old)) // connections to the old primary hang
		outages = append(outages, w.FirstAckAt().Sub(began).Round(time.Millisecond))
		w.Stop()
		if outages[len(outages)-1] > slowFailover {
			t.Logf("slow failover after the loss at %v:\n%s", began.Format(time.StampMilli), c.AwaitLeader().LogTail())
		}
		old.Machine().SetPlugged(t, true)
		old.Start()
		c.AwaitHealthy(timeout)
		require.Zero(t, w.LostWrites())
	}
	for _, w := range load {
		w.Stop()
		require.Zero(t, w.LostWrites())
	}
	return outages
}

// moveRaftLeaderTo creates the worst case, which otherwise lasts only a few seconds after an election or a promotion.
func moveRaftLeaderTo(t *testing.T, c *rig.Cluster, primary *rig.Node) {
	awaitRaftLeaderAway(t, c, primary) // so that it is not about to be moved
	rig.Eventually(t, timeout, "the primary's machine has the raft leader", func() bool {
		return c.Embedded().MoveLeader(primary)
	})
}

// restartStandbys restarts the etcd and the agent of each standby in turn. That makes each agent switch to another
// endpoint, which may be on the primary's machine.
func restartStandbys(t *testing.T, c *rig.Cluster, primary *rig.Node) {
	for _, n := range c.OtherNodes(primary) {
		require.NoError(t, n.Cmd.Process.Signal(syscall.SIGUSR2))
		n.Wait(timeout)
		c.Store.Kill(c.Embedded().Index(n))
		n.Start()
		c.AwaitHealthy(timeout)
	}
	require.Same(t, primary, c.AwaitReady())
	awaitRenewals(t, c)
	awaitRaftLeaderAway(t, c, primary)
}
