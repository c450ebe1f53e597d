package sim

import (
	"time"

	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

// rollBackDisk rolls the disk of one node back, to a new snapshot or to one from before earlier faults.
func (g *generator) rollBackDisk(n *simcluster.Node) {
	r, host := g.rng, n.Host()
	if !n.HasDiskSnapshot() || r.IntN(3) > 0 {
		g.runCommand("snapshot %s", host)
		g.runCommand("run %v", randomDuration(r, 0, pickRandom(r, time.Second, 10*time.Second)))
	}
	switch how := r.IntN(5); {
	case how == 0:
		g.runCommand("roll-back %s state", host)
	case how == 1:
		g.runCommand("kill-agent %s", host)
		g.runCommand("roll-back %s", host)
	case how == 2 && n.CanRollBackWhileRunning():
		g.runCommand("roll-back %s running", host)
	default:
		g.runCommand("roll-back %s", host)
	}
	if r.IntN(3) == 0 { // Another member fails before this one has caught up.
		g.runCommand("run %v", randomDuration(r, 0, 300*time.Millisecond))
		g.runCommand("kill %s", g.otherHosts(host)[0])
	}
}
