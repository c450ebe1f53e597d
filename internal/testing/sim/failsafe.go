package sim

import (
	"time"

	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

// injectFailsafeFault injects a failsafe mode fault. It returns false if kind is not one.
func (g *generator) injectFailsafeFault(kind string, n *simcluster.Node) bool {
	r := g.rng
	ttl := time.Duration(g.profile.ttl) * time.Second
	var p, q, s string
	switch kind {
	case "holder-cut", "voter-restart", "voter-flip", "list-lost":
		if p, q, s = g.primaryAndTwoOthers(); p == "" {
			return true
		}
	}
	switch kind {
	case "dcs-outage": // a DCS outage for all members, combined with another fault
		for _, m := range g.scenario.World().Nodes() {
			g.runCommand("cut %s dcs", m.Host())
		}
		g.runCommand("run %v", randomDuration(r, time.Second, 3*ttl))
		switch r.IntN(4) {
		case 0:
			g.runCommand("kill %s", n.Host())
		case 1:
			g.runCommand("cut %s", n.Host())
		case 2:
			g.runCommand("kill-agent %s", n.Host())
			g.runCommand("restart %s", n.Host())
		}
		g.runCommand("run %v", randomDuration(r, time.Second, 2*ttl))
		if r.IntN(2) == 0 {
			g.runCommand("heal")
		}
	case "holder-cut":
		g.runCommand("cut %s dcs", p)
		g.runCommand("run %v", randomDuration(r, ttl/2, 3*ttl))
		if r.IntN(2) == 0 {
			g.runCommand("cut %s %s", p, q)
		}
	case "voter-restart": // a member that gave a grant loses its in-memory state
		g.runCommand("cut %s dcs", p)
		g.runCommand("cut %s %s", p, s)
		g.runCommand("run %v", randomDuration(r, ttl, 3*ttl))
		g.runCommand("%s %s", pickRandom(r, "kill-agent", "kill-agent", "kill"), q)
		if r.IntN(2) == 0 {
			g.runCommand("cut %s %s", p, q)
		}
		g.runCommand("run %v", randomDuration(r, 0, ttl/4))
		g.runCommand("restart %s", q)
	case "voter-flip": // the holder gets grants from one set of members, then from another
		g.isolateToMinimalGrantQuorum(p)
	case "list-lost": // a renewal that changes the list is applied, but its response is lost
		g.loseFailsafeListReply(p, q, s, ttl)
	default:
		return false
	}
	return true
}

func (g *generator) loseFailsafeListReply(p, q, s string, ttl time.Duration) {
	g.runCommand("cut %s dcs", s)
	g.runCommand("run %v", randomDuration(g.rng, ttl/2, ttl*3/2))
	if g.rng.IntN(3) == 0 {
		g.runCommand("run %v", ttl)
		g.runCommand("heal %s", s)
	}
	g.runCommand("lose-reply %s", p)
	g.runCommand("run %v", randomDuration(g.rng, 0, 3*time.Second))
	g.runCommand("cut %s dcs", p)
	g.runCommand("cut %s %s", p, q)
	if g.rng.IntN(2) == 0 { // The next agent has to know both lists too.
		g.runCommand("kill-agent %s", p)
		g.runCommand("restart %s", p)
	}
	g.runCommand("run %v", randomDuration(g.rng, ttl, 3*ttl))
}

// isolateToMinimalGrantQuorum cuts the primary off from the DCS and leaves it connected to just enough members for a
// grant quorum. It then cuts one of those links and heals another.
func (g *generator) isolateToMinimalGrantQuorum(p string) {
	ttl := time.Duration(g.profile.ttl) * time.Second
	others := g.otherHosts(p)
	most := (len(others)+1)/2 - 1 // links that stay up
	if g.rng.IntN(2) == 0 {
		// This member votes, but must not compete with those that were cut off earlier.
		g.runCommand("tag %s nofailover=true", others[most])
	}
	for _, lost := range [][]string{others[most+1:],
		append([]string{others[most]}, others[min(most+2, len(others)):]...)} {
		g.runCommand("heal %s", p)
		g.runCommand("cut %s dcs", p)
		for _, o := range lost {
			g.runCommand("cut %s %s", p, o)
		}
		g.runCommand("run %v", randomDuration(g.rng, ttl, 3*ttl))
	}
}

func (g *generator) otherHosts(p string) []string {
	var others []string
	for _, n := range g.scenario.World().Nodes() {
		if n.Host() != p {
			others = append(others, n.Host())
		}
	}
	g.rng.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return others
}

// primaryAndTwoOthers returns the primary and two other nodes in random order, or empty strings if there are not
// enough.
func (g *generator) primaryAndTwoOthers() (p, q, s string) {
	p = g.primaryHost()
	others := g.otherHosts(p)
	if p == "" || len(others) < 2 {
		return "", "", ""
	}
	return p, others[0], others[1]
}
