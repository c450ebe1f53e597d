package simcluster

import (
	"slices"

	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/syncrep"
)

// Site returns the node's site, or "".
func (n *Node) Site() string { return n.site }

// checkTwoSites checks that another site has a commit that n acknowledges (invariant I25).
func (w *World) checkTwoSites(n *Node, r *walRecord) {
	bootstrapping := n.pg.epoch == 1 && n.pg.text == ""
	if !w.opt.TwoSiteCommits || bootstrapping || n.pg.siteUnknown {
		return
	}
	if !slices.ContainsFunc(w.nodes, func(o *Node) bool { return o.site != n.site && o.disk.walTip.contains(r) }) {
		w.reportViolation("I25", "%s acknowledges the commit at %s, which exists only in site %s", n.host, formatPosition(r), n.site)
	}
}

func (a *agent) recordSeenMembers(v policy.View) {
	if !a.w.opt.TwoSiteCommits {
		return
	}
	if a.seenMembers == nil {
		a.seenMembers = map[string]bool{syncrep.StrictPlaceholder: true}
	}
	for _, m := range v.Cluster.Members {
		a.seenMembers[m.Name] = true
	}
}

func (a *agent) hasSeenAll(names syncrep.Names) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return !a.seenMembers[name] })
}
