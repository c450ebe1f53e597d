package sim

import (
	"time"

	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

// rollBack rolls the disk of one node back, to a new snapshot or to one from before earlier faults. It does so only
// while another node has every acknowledged commit.
func (g *generator) rollBack(n *simcluster.Node) {
	r, w, host := g.r, g.scenario.World(), n.Host()
	if !n.CanRollBack() || r.IntN(3) > 0 {
		g.do("snapshot %s", host)
		g.do("run %v", randomDuration(r, 0, pick(r, time.Second, 10*time.Second)))
	}
	if g.failed() || !n.CanRollBack() {
		return
	}
	// A snapshot that is newer than the last renewal shows only in comparison with the other members. That is
	// guaranteed to work as the only fault; see "Known limitations" in docs/safety.md.
	recorded := n.RollbackIsRecorded()
	if !recorded && !(w.Healthy() && w.Undisturbed()) {
		return
	}
	switch r.IntN(4) {
	case 0:
		g.do("roll-back %s state", host)
		g.do("run %v", randomDuration(r, 0, 2*time.Duration(g.p.ttl)*time.Second))
		g.do("restart %s", host)
	case 1:
		g.do("kill-agent %s", host)
		g.do("roll-back %s", host)
		g.do("run %v", randomDuration(r, 0, 3*time.Second))
		g.do("restart %s", host)
	default:
		g.do("roll-back %s", host)
	}
	if recorded && r.IntN(2) == 0 { // Another member fails before this one has caught up.
		g.do("run %v", randomDuration(r, 0, 300*time.Millisecond))
		g.do("kill %s", pick(r, g.others(host)...))
		g.do("run %v", randomDuration(r, 0, 3*time.Duration(g.p.ttl)*time.Second))
	}
	// One rollback at a time: the member has its data back before the next one.
	g.do("end-faults")
	for range 4 {
		if g.failed() || w.Healthy() {
			break
		}
		g.do("run %v", time.Duration(g.p.ttl)*time.Second)
	}
	if best := w.NeedsForcedFailover(n); best != nil {
		g.do("failover %s", best.Host())
	}
	g.do("settle %v", settle+3*time.Duration(g.p.ttl)*time.Second)
	g.do("run 3s")
}
