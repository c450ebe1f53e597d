package simcluster

import (
	"strconv"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// addRemote adds servers of a remote cluster, which has no agents and is not subject to the invariants. Each is a
// replica of this cluster's primary or, if there is none, the primary of a new cluster.
func addRemote(a *arguments) {
	for a.more() {
		name := a.newName()
		n := a.w.AddNode(name, name, true)
		n.remote = true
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

// promoteRemote promotes a remote server.
func promoteRemote(n *Node) { n.pgPromote(0, false, func(error) {}) }

// demoteRemote shuts a remote server down cleanly and starts it as a replica of a local member.
func demoteRemote(a *arguments) {
	n, to := a.node(), a.node()
	n.pgStop(func() { n.w.after(0, func() { n.pgStart(start{upstream: to.name}, func(error) {}) }) })
}

// standbyCluster sets the standby_cluster section to follow a remote server, or removes it.
func standbyCluster(a *arguments) {
	if a.left[0] == "off" {
		a.next()
		a.w.standbySince = 0
		a.w.set(map[string]any{"standby_cluster": nil})
		return
	}
	a.w.standbySince = a.w.now
	t := &a.w.oracle
	t.lineage, t.opened, t.lineageNode, t.durable = nil, nil, nil, nil // the remote WAL is now authoritative
	a.w.set(map[string]any{"standby_cluster": follows(a.node().host)})
}

// checkStandbyCluster checks that no member becomes a primary after it has seen that this is a standby cluster.
func (w *World) checkStandbyCluster(n *Node, action string) {
	const task = 2 * time.Second // allows for a promotion that had already begun
	if a := n.agent; w.standbySince != 0 && a != nil && a.store.lastRead > w.standbySince && w.now-w.standbySince > task {
		w.violate("I12", "%s %s although the cluster has been a standby cluster for %v", n.host, action, w.now-w.standbySince)
	}
}

func follows(host string) map[string]any { return map[string]any{"host": host, "port": 5432} }
