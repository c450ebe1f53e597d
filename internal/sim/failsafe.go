package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

// failsafeStream is a separate random stream for failsafe mode, so that it does not change the schedules of other
// seeds.
const failsafeStream = 0x6661696c73616665

// drawFailsafe enables failsafe mode in a third of the seeds, and adds the faults that exercise it.
func (p *profile) drawFailsafe(seed uint64, o Options) {
	r := rand.New(rand.NewPCG(seed, failsafeStream))
	if o.NoFailsafe || !o.Failsafe && r.IntN(3) != 0 || o.Duplicate {
		return // the protocol cannot tell which of two hosts with the same name gave a grant
	}
	p.cluster += " failsafe=on"
	if len(p.names) == 3 && (r.IntN(4) == 0 || o.Only) {
		p.cluster += " d e" // five members: two give grants to the leader while two others can vote
		p.names = append(p.names, "d", "e")
	}
	for _, k := range []kind{
		{"dcs-outage", 4}, {"holder-cut", 3}, {"voter-restart", 3}, {"voter-flip", 2}, {"list-lost", 2},
		{"lose-voter-state", 1},
	} {
		played := o.Failsafe || r.IntN(2) == 0
		if o.Only && !slices.Contains(o.Focus, k.name) {
			continue
		}
		for range k.weight {
			if played {
				p.kinds = append(p.kinds, k.name)
			}
		}
	}
}

// failsafe injects a failsafe mode fault. It returns false if kind is not one.
func (g *generator) failsafe(kind string, n *simcluster.Node) bool {
	r := g.r
	ttl := time.Duration(g.p.ttl) * time.Second
	var p, q, s string
	switch kind {
	case "holder-cut", "voter-restart", "voter-flip", "list-lost":
		if p, q, s = g.primaryAndTwo(); p == "" {
			return true
		}
	}
	switch kind {
	case "dcs-outage": // a DCS outage for all members, combined with another fault
		for _, m := range g.scenario.World().Nodes() {
			g.do("cut %s dcs", m.Host())
		}
		g.do("run %v", randomDuration(r, time.Second, 3*ttl))
		switch r.IntN(4) {
		case 0:
			g.do("kill %s", n.Host())
		case 1:
			g.do("cut %s", n.Host())
		}
		g.do("run %v", randomDuration(r, time.Second, 2*ttl))
		if r.IntN(2) == 0 {
			g.do("heal")
		}
	case "holder-cut":
		g.do("cut %s dcs", p)
		g.do("run %v", randomDuration(r, ttl/2, 3*ttl))
		if r.IntN(2) == 0 {
			g.do("cut %s %s", p, q)
		}
	case "voter-restart": // a member that gave a grant loses its in-memory state
		g.do("cut %s dcs", p)
		g.do("cut %s %s", p, s)
		g.do("run %v", randomDuration(r, ttl, 3*ttl))
		g.do("%s %s", pick(r, "kill-agent", "kill-agent", "kill"), q)
		if r.IntN(2) == 0 {
			g.do("cut %s %s", p, q)
		}
		g.do("run %v", randomDuration(r, 0, ttl/4))
		g.do("restart %s", q)
	case "voter-flip": // the holder gets grants from one set of members, then from another
		g.flipQuorum(p)
	case "list-lost": // a renewal that changes the list is applied, but its response is lost
		g.loseList(p, q, s, ttl)
	case "lose-voter-state": // once, and not on the leader: a list in which half lost their state cannot elect a leader
		if !g.forgot && g.scenario.World().Healthy() && !n.RunsPatroni() && !n.Writable() {
			g.forgot = true
			g.do("kill %s", n.Host())
			g.do("lose-voter-state %s", n.Host())
			g.do("restart %s", n.Host())
		}
	default:
		return false
	}
	return true
}

func (g *generator) loseList(p, q, s string, ttl time.Duration) {
	g.do("cut %s dcs", s)
	g.do("run %v", randomDuration(g.r, ttl/2, ttl*3/2))
	if g.r.IntN(3) == 0 {
		g.do("run %v", ttl)
		g.do("heal %s", s)
	}
	g.do("lose-reply %s", p)
	g.do("run %v", randomDuration(g.r, 0, 3*time.Second))
	g.do("cut %s dcs", p)
	g.do("cut %s %s", p, q)
	g.do("run %v", randomDuration(g.r, ttl, 3*ttl))
}

// flipQuorum cuts the primary off from the DCS and leaves it connected to just enough members for a grant quorum. It
// then cuts one of those links and heals another.
func (g *generator) flipQuorum(p string) {
	ttl := time.Duration(g.p.ttl) * time.Second
	others := g.others(p)
	most := (len(others)+1)/2 - 1 // links that stay up
	if g.r.IntN(2) == 0 {
		// This member votes, but must not compete with those that were cut off earlier.
		g.do("tag %s nofailover=true", others[most])
	}
	for _, lost := range [][]string{others[most+1:],
		append([]string{others[most]}, others[min(most+2, len(others)):]...)} {
		g.do("heal %s", p)
		g.do("cut %s dcs", p)
		for _, o := range lost {
			g.do("cut %s %s", p, o)
		}
		g.do("run %v", randomDuration(g.r, ttl, 3*ttl))
	}
}

func (g *generator) others(p string) []string {
	var others []string
	for _, n := range g.scenario.World().Nodes() {
		if n.Host() != p {
			others = append(others, n.Host())
		}
	}
	g.r.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return others
}

// primaryAndTwo returns the primary and two other nodes in random order, or empty strings if there are not enough.
func (g *generator) primaryAndTwo() (p, q, s string) {
	p = g.primary()
	others := g.others(p)
	if p == "" || len(others) < 2 {
		return "", "", ""
	}
	return p, others[0], others[1]
}
