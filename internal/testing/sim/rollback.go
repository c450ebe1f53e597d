package sim

import (
	"time"

	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

// rollBackDisk rolls the disk of one node back, to a new snapshot or to one from before earlier faults.
func (g *generator) rollBackDisk(n *simcluster.Node) {
	r, host := g.rng, n.Host()
	if !n.HasDiskSnapshot() || r.IntN(3) > 0 {
		g.runCommand("snapshot %s", host)
		g.runCommand("run %v", randomDuration(r, 0, pickRandom(r, time.Second, 10*time.Second)))
	}
	switch r.IntN(4) {
	case 0:
		g.runCommand("roll-back %s state", host)
	case 1:
		g.runCommand("kill-agent %s", host)
		g.runCommand("roll-back %s", host)
	default:
		g.runCommand("roll-back %s", host)
	}
	g.sometimesKillAnother(host)
}

// rollBackRunningPrimary rolls the primary's WAL back while it keeps running, as a snapshot with memory does.
func (g *generator) rollBackRunningPrimary() {
	g.runCommand("await-primary %ds", 3*g.profile.ttl)
	host := g.primaryHost()
	if host == "" {
		return
	}
	g.runCommand("snapshot %s", host)
	g.runCommand("run %v", randomDuration(g.rng, 0, pickRandom(g.rng, time.Second, 10*time.Second)))
	if g.scenario.World().Node(host).CanRollBackWhileRunning() {
		g.runCommand("roll-back %s running", host)
		g.sometimesKillAnother(host)
	}
}

// sometimesKillAnother makes another member fail before the one that was rolled back has caught up.
func (g *generator) sometimesKillAnother(host string) {
	if r := g.rng; r.IntN(3) == 0 {
		g.runCommand("run %v", randomDuration(r, 0, 300*time.Millisecond))
		g.runCommand("kill %s", g.otherHosts(host)[0])
	}
}
