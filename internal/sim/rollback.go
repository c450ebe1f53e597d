package sim

import (
	"time"

	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

// rollBackDisk rolls the disk of one node back, to a new snapshot or to one from before earlier faults. It does so only
// while another node has every acknowledged commit.
func (g *generator) rollBackDisk(n *simcluster.Node) {
	r, w, host := g.rng, g.scenario.World(), n.Host()
	if !n.CanRollBack() || r.IntN(3) > 0 {
		g.runCommand("snapshot %s", host)
		g.runCommand("run %v", randomDuration(r, 0, pickRandom(r, time.Second, 10*time.Second)))
	}
	if g.hasFailed() || !n.CanRollBack() {
		return
	}
	// A snapshot that is newer than the last renewal shows only in comparison with the other members. That is
	// guaranteed to work as the only fault; see "Known limitations" in docs/safety.md.
	recorded := n.RollbackIsRecorded()
	if !recorded && !(w.Healthy() && w.IsFaultFree()) {
		return
	}
	switch r.IntN(4) {
	case 0:
		g.runCommand("roll-back %s state", host)
		g.runCommand("run %v", randomDuration(r, 0, 2*time.Duration(g.profile.ttl)*time.Second))
		g.runCommand("restart %s", host)
	case 1:
		g.runCommand("kill-agent %s", host)
		g.runCommand("roll-back %s", host)
		g.runCommand("run %v", randomDuration(r, 0, 3*time.Second))
		g.runCommand("restart %s", host)
	default:
		g.runCommand("roll-back %s", host)
	}
	if recorded && r.IntN(2) == 0 { // Another member fails before this one has caught up.
		g.runCommand("run %v", randomDuration(r, 0, 300*time.Millisecond))
		g.runCommand("kill %s", pickRandom(r, g.otherHosts(host)...))
		g.runCommand("run %v", randomDuration(r, 0, 3*time.Duration(g.profile.ttl)*time.Second))
	}
	// One rollback at a time: the member has its data back before the next one.
	g.runCommand("end-faults")
	for range 4 {
		if g.hasFailed() || w.Healthy() {
			break
		}
		g.runCommand("run %v", time.Duration(g.profile.ttl)*time.Second)
	}
	if best := w.NeedsForcedFailover(n); best != nil {
		g.runCommand("failover %s", best.Host())
	}
	g.runCommand("settle %v", baseRecoveryTimeout+3*time.Duration(g.profile.ttl)*time.Second)
	g.runCommand("run 3s")
}
