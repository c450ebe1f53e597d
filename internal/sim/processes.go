package sim

import (
	"time"

	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

// processes injects a fault that affects several processes of a node at once, or one with a statement in flight.
func (g *generator) processes(kind string, n *simcluster.Node) {
	r := g.r
	if p := g.primary(); p != "" && r.IntN(4) > 0 { // only the primary serves writes
		n = g.scenario.World().Node(p)
	}
	a := n.Host()
	busy := func() {
		if n.Writable() {
			g.do("busy %s %v", a, randomDuration(r, 10*time.Millisecond, 2*time.Second))
		}
	}
	long := func() time.Duration {
		return randomDuration(r, 100*time.Millisecond, time.Duration(g.p.ttl)*2*time.Second)
	}
	switch kind {
	case "busy":
		busy()
	case "kill-postmaster":
		busy()
		g.do("kill-postmaster %s", a)
		if r.IntN(3) == 0 { // end the epoch immediately afterwards
			g.do("%s", pick(r, "stop ", "switchover ", "kill-guard ")+a)
		}
	case "kill-agent-and-guard": // agent and guard, and possibly the postmaster
		busy()
		if r.IntN(2) == 0 {
			g.do("%s %s", pick(r, "kill-postmaster", "kill-agent"), a)
		} else {
			g.do("freeze-postmaster %s %v", a, long())
		}
		g.do("kill-agent %s", a)
		g.do("kill-guard %s", a)
	case "freeze-several": // freeze two or all three of the processes
		busy()
		spared := r.IntN(4)
		for i, what := range [...]string{"freeze", "freeze-guard", "freeze-postmaster"} {
			if i != spared {
				g.do("%s %s %v", what, a, long())
			}
		}
	case "lose-events": // only a restarted agent notices
		g.do("%s %s", pick(r, "kill-agent", "kill", "stop"), a)
		g.do("lose-events %s", a)
	case "start-manually": // after a power cycle, by an administrator or a systemd unit
		if !n.Stopped() {
			g.do("kill %s", a)
			g.do("run %v", randomDuration(r, 0, time.Duration(g.p.ttl)*2*time.Second))
		}
		g.do("start-manually %s", a)
	}
}
