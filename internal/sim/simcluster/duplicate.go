package simcluster

import (
	"maps"
	"slices"

	"github.com/pgregent/pgregent/postgres"
)

// duplicateCommand starts a second machine under a member's name, with an empty disk or with a copy of that member's.
func duplicateCommand(a *arguments) {
	host, original := a.nextNewName(), a.nextNode()
	n := a.w.AddNode(host, original.name, false)
	n.site = original.site
	if a.hasMore() {
		requireUsage(a.next() == "copy")
		if original.disk.dataState == postgres.DataReady {
			n.disk = original.disk
		}
		n.stateFiles = maps.Clone(original.stateFiles)
	}
	n.Start()
}

// retireDuplicates leaves one machine for each member name, as an operator would: the one that accepts writes, or else
// the older one. The others are turned off and their disks are lost. A voter of the embedded DCS stays one.
func (w *World) retireDuplicates() {
	for _, n := range slices.Clone(w.nodes) {
		i := slices.IndexFunc(w.nodes, func(o *Node) bool { return o != n && o.name == n.name })
		if i < 0 || !slices.Contains(w.nodes, n) {
			continue
		}
		kept, retired := n, w.nodes[i]
		if retired.Writable() && !kept.Writable() {
			kept, retired = retired, kept
		}
		retired.Kill()
		retired.WipeDataDir()
		w.nodes = slices.DeleteFunc(w.nodes, func(o *Node) bool { return o == retired })
		if i := slices.Index(w.raft.voters, retired); i >= 0 {
			w.raft.voters[i] = kept
		}
	}
}
