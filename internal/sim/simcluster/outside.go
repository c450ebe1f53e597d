package simcluster

import (
	"strconv"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// outside adds servers of another cluster. Nobody of this one has anything to say there, and the rules of this one are
// not theirs. Each has a copy of what the primary here has, and follows it; where there is none, it is the primary of a
// new cluster.
func outside(a *words) {
	for a.more() {
		name := a.newName()
		n := a.w.AddNode(name, name, true)
		n.outside = true
		for _, o := range a.w.nodes {
			if o.Writable() {
				n.disk = o.disk.copy()
				n.pgStart(start{upstream: o.name}, func(error) {})
				break
			}
		}
		if n.disk.data == postgres.DataEmpty {
			a.w.sysids++
			n.disk = disk{data: postgres.DataReady, clean: true, wasPrimary: true, newest: 1, control: 1,
				tip: newCluster(strconv.FormatUint(7_000_000_000_000_000_000+a.w.sysids, 10))}
			n.pgStart(start{primary: true}, func(error) {})
		}
	}
}

// promoteOutside is a promotion there.
func promoteOutside(n *Node) { n.pgPromote(0, false, func(error) {}) }

// demoteOutside shuts a server there down in order, and starts it as a replica of a member here.
func demoteOutside(a *words) {
	n, to := a.node(), a.node()
	n.pgStop(func() { n.w.after(0, func() { n.pgStart(start{upstream: to.name}, func(error) {}) }) })
}

// standbyCluster switches the section on, to follow a server outside, or off.
func standbyCluster(a *words) {
	if a.left[0] == "off" {
		a.next()
		a.w.follows = 0
		a.w.set(map[string]any{"standby_cluster": nil})
		return
	}
	a.w.follows = a.w.now
	t := &a.w.truth
	t.line, t.opened, t.lineNode, t.promised = nil, nil, nil, nil // what counts is there now
	a.w.set(map[string]any{"standby_cluster": follows(a.node().host)})
}

// checkFollows: where another cluster takes the writes, nobody here becomes a primary once the member has seen that.
func (w *World) checkFollows(n *Node, does string) {
	const task = 2 * time.Second // a promotion that had begun before
	if a := n.agent; w.follows != 0 && a != nil && a.store.answers > w.follows && w.now-w.follows > task {
		w.violate("I12", "%s %s although its cluster has followed another one for %v", n.host, does, w.now-w.follows)
	}
}

func follows(host string) map[string]any { return map[string]any{"host": host, "port": 5432} }
