package sim

import "time"

// silence cuts a primary from the other members, and not from the store.
func (g *generator) silence(kind string) {
	p, r, ttl := g.primary(), g.r, time.Duration(g.p.ttl)*time.Second
	if p == "" {
		return
	}
	if kind == "back-soon" {
		g.do("freeze %s %v", p, between(r, ttl/4, ttl)) // it does not renew its lease meanwhile
	}
	others := g.others(p)
	for _, o := range others {
		g.do("cut %s %s", p, o)
	}
	if kind == "back-soon" { // a standby's server ends about when it gives the primary up, and reaches it when it is back
		g.do("run %v", between(r, 600*time.Millisecond, 1200*time.Millisecond))
		g.do("kill-postgres %s", others[0])
		g.do("heal %s", others[0])
	}
}
