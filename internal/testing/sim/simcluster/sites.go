package simcluster

import "slices"

// Site returns the node's site, or "".
func (n *Node) Site() string { return n.site }

// checkCommitOnSecondSite checks that another site has a commit that n acknowledges (invariant I25).
func (w *World) checkCommitOnSecondSite(n *Node, r *walRecord) {
	isPromised := w.configOverrides["synchronous_cross_site"] == "remote_only" && w.configOverrides["synchronous_mode_strict"] == true
	if !w.opt.TwoSiteCommits || !isPromised || w.configOverrides["synchronous_mode"] == nil || n.site == "" {
		return
	}
	if !slices.ContainsFunc(w.nodes, func(o *Node) bool { return o.site != n.site && o.disk.walTip.contains(r) }) {
		w.reportViolation("I25", "%s acknowledges the commit at %s, which exists only in site %s", n.host, formatPosition(r), n.site)
	}
}
