package sim

import "time"

// isolatePrimary cuts the primary off from the other members, but not from the DCS.
func (g *generator) isolatePrimary(kind string) {
	p, r, ttl := g.primaryHost(), g.rng, time.Duration(g.profile.ttl)*time.Second
	if p == "" {
		return
	}
	if kind == "brief-partition" {
		g.runCommand("freeze %s %v", p, randomDuration(r, ttl/4, ttl)) // it stops renewing its lease
	}
	others := g.otherHosts(p)
	for _, o := range others {
		g.runCommand("cut %s %s", p, o)
	}
	if kind == "brief-partition" { // a standby crashes about when it gives up on the primary, and can reach it after restarting
		g.runCommand("run %v", randomDuration(r, 600*time.Millisecond, 1200*time.Millisecond))
		g.runCommand("kill-postgres %s", others[0])
		g.runCommand("heal %s", others[0])
	}
}
