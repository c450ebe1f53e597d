package sim

import "time"

// isolatePrimary cuts the primary off from the other members, but not from the DCS.
func (g *generator) isolatePrimary(kind string) {
	p, r, ttl := g.primary(), g.r, time.Duration(g.p.ttl)*time.Second
	if p == "" {
		return
	}
	if kind == "brief-partition" {
		g.do("freeze %s %v", p, randomDuration(r, ttl/4, ttl)) // it stops renewing its lease
	}
	others := g.others(p)
	for _, o := range others {
		g.do("cut %s %s", p, o)
	}
	if kind == "brief-partition" { // a standby crashes about when it gives up on the primary, and can reach it after restarting
		g.do("run %v", randomDuration(r, 600*time.Millisecond, 1200*time.Millisecond))
		g.do("kill-postgres %s", others[0])
		g.do("heal %s", others[0])
	}
}
