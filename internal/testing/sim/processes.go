package sim

import (
	"time"

	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

// injectProcessFault injects a fault that affects several processes of a node at once, or one with a statement in
// flight.
func (g *generator) injectProcessFault(kind string, n *simcluster.Node) {
	r := g.rng
	if p := g.primaryHost(); p != "" && r.IntN(4) > 0 { // only the primary serves writes
		n = g.scenario.World().Node(p)
	}
	a := n.Host()
	busy := func() {
		if n.Writable() {
			g.runCommand("busy %s %v", a, randomDuration(r, 10*time.Millisecond, 2*time.Second))
		}
	}
	long := func() time.Duration {
		return randomDuration(r, 100*time.Millisecond, time.Duration(g.profile.ttl)*2*time.Second)
	}
	switch kind {
	case "busy":
		busy()
	case "kill-postmaster":
		busy()
		g.runCommand("kill-postmaster %s", a)
		if r.IntN(3) == 0 { // end the epoch immediately afterwards
			g.runCommand("%s", pickRandom(r, "stop ", "switchover ", "kill-guard ")+a)
		}
	case "crash-under-load": // with enough WAL for a failover, of which a standby may lack the end
		g.runCommand("write %s %d", a, pickRandom(r, 100<<20, 200<<20, 1<<30))
		g.runCommand("run %v", randomDuration(r, 0, 4*time.Second))
		if r.IntN(2) == 0 {
			g.runCommand("write %s 100", a)
			busy()
		}
		g.runCommand("%s %s", pickRandom(r, "kill-postmaster", "kill-postgres"), a)
		if r.IntN(2) == 0 { // disturb the handover
			g.runCommand("run %v", randomDuration(r, 0, 600*time.Millisecond))
			nodes := g.scenario.World().Nodes()
			g.injectFault(pickRandom(r, "kill", "kill-agent", "kill-postgres", "freeze", "cut", "lose-reply"),
				pickRandom(r, nodes...), n)
		}
	case "kill-agent-and-guard", "kill-all-processes":
		busy()
		switch {
		case kind == "kill-agent-and-guard":
		case r.IntN(3) == 0:
			g.runCommand("kill-postmaster %s", a)
		default:
			g.runCommand("freeze-postmaster %s %v", a, long())
		}
		g.runCommand("kill-agent %s", a)
		g.runCommand("kill-guard %s", a)
	case "freeze-several", "freeze-all-processes": // freeze two or all three of the processes
		busy()
		spared := -1
		if kind == "freeze-several" {
			spared = r.IntN(3)
		}
		for i, what := range [...]string{"freeze", "freeze-guard", "freeze-postmaster"} {
			if i != spared {
				g.runCommand("%s %s %v", what, a, long())
			}
		}
	case "lose-events": // only a restarted agent notices
		g.runCommand("%s %s", pickRandom(r, "kill-agent", "kill", "stop"), a)
		g.runCommand("lose-events %s", a)
	case "start-manually": // after a power cycle, by an administrator or a systemd unit
		if !n.PostgresStopped() {
			g.runCommand("kill %s", a)
			g.runCommand("run %v", randomDuration(r, 0, time.Duration(g.profile.ttl)*2*time.Second))
		}
		g.runCommand("start-manually %s", a)
	}
}
