package simcluster

import (
	"maps"
	"slices"

	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/postgres"
)

// duplicateCommand starts a second machine under a member's name, with an empty disk or with a copy of that member's.
// Either way it has the member's configuration and credential.
func duplicateCommand(a *arguments) {
	host, original := a.nextNewName(), a.nextNode()
	n := a.w.AddNode(host, original.name, false)
	n.site = original.site
	n.credential = original.credential
	if a.hasMore() {
		abortUnlessValidUsage(a.next() == "copy")
		if original.disk.dataState == postgres.DataReady {
			n.disk = original.disk
		}
		n.stateFiles = maps.Clone(original.stateFiles)
		// The copy of the event log describes the original's past. For the copy, a running primary has lost power just now.
		n.truth.intervals = slices.Clone(original.truth.intervals)
		n.endWritableInterval()
	}
	n.Start()
}

// currentBinding describes the node as the daemon would. All machines are clones that differ only in their network adapter.
func (n *Node) currentBinding() pki.Binding {
	return pki.Binding{Member: n.name, DataDir: "/data", Machine: pki.Machine{ID: "clone", HardwareAddresses: []string{n.host}}}
}

// checkBinding is the check that the daemon makes before it starts anything. TestCopyOfMember shows it on real servers.
func (n *Node) checkBinding() error {
	if n.credential == nil {
		return nil
	}
	return n.credential.Check(n.currentBinding())
}

// lacksReceiverIdentity reports whether the server was started without the environment that its WAL receiver needs to
// connect. See local.Config.HideReceiverIdentity, and TestCopyOfMember for real servers.
func (n *Node) lacksReceiverIdentity() bool { return n.credential != nil && n.pg.parentGuard == nil }

// powerOffDuplicates leaves one machine for each member name, as an operator would: the one that accepts writes, or else
// the older one. The others are turned off and their disks are lost. A voter of the embedded DCS stays one.
func (w *World) powerOffDuplicates() {
	for _, n := range slices.Clone(w.nodes) {
		i := slices.IndexFunc(w.nodes, func(o *Node) bool { return o != n && o.name == n.name })
		if i < 0 || !slices.Contains(w.nodes, n) {
			continue
		}
		kept, retired := n, w.nodes[i]
		if tookOver := retired.Writable() && !kept.Writable(); tookOver && retired.checkBinding() == nil {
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
