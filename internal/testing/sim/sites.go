package sim

import (
	"math/rand/v2"
	"slices"
	"strings"
)

// drawSites spreads the members over two or three sites.
func (p *seedProfile) drawSites(r *rand.Rand, o Options) {
	sites := []string{"east", "west", "north"}[:2+r.IntN(2)]
	words := strings.Fields(p.clusterCommand)
	for i, word := range words {
		if slices.Contains(p.nodeNames, word) {
			words[i] += "@" + pickRandom(r, sites...)
		}
	}
	p.clusterCommand = strings.Join(words, " ") + " synchronous_cross_site=" + o.CrossSite
	if r.IntN(3) == 0 {
		p.clusterCommand += " preferred_site_delay=20 preferred_site=" + pickRandom(r, sites...)
	}
	if o.CrossSite == "remote_only" && strings.Contains(o.Synchronous, "synchronous_mode_strict=true") {
		p.modelCommand += " two-site-commits"
	}
}

// loseSite kills the members of a site, isolates them, or cuts only their links to the other site.
func (g *generator) loseSite(site, other string) {
	nodes, how := g.scenario.World().Nodes(), pickRandom(g.rng, "kill", "isolate", "cut-link")
	for _, n := range nodes {
		if n.Site() != site {
			continue
		}
		switch how {
		case "kill":
			g.runCommand("kill %s", n.Host())
			continue
		case "isolate":
			g.runCommand("cut %s dcs", n.Host())
		}
		for _, m := range nodes {
			if m.Site() != site && (how == "isolate" || m.Site() == other) {
				g.runCommand("cut %s %s", n.Host(), m.Host())
			}
		}
	}
}
