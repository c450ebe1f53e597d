package simcluster

import (
	"time"

	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
)

// openedPrimary is called when a server begins to accept writes.
func (w *World) openedPrimary(n *Node) {
	t := &w.oracle
	if n.remote || w.standbySince != 0 { // the remote cluster's WAL is authoritative
		return
	}
	if n.exempt() && !n.isPatroni && (n.pg.epoch < t.openedEpoch || t.patroniLineage) {
		return // a documented exception: no other node can know what it writes
	}
	if t.revoked[n.pg.epoch] {
		return // it has no standbys, so it acknowledges no commit
	}
	w.checkDurability(n)
	t.openedEpoch = max(t.openedEpoch, n.pg.epoch)
	t.lineage, t.opened, t.lineageNode, t.patroniLineage = n.disk.tip, n.disk.tip, n, n.isPatroni
	if n.disk.mixed && !n.isPatroni {
		w.violate("I10", "%s accepts connections with WAL mixed from two promotions", n.host)
	}
}

func (w *World) walAdvanced(n *Node) {
	if t := &w.oracle; t.lineageNode == n {
		t.lineage = n.disk.tip
	}
}

// checkPromote checks I12: the lease is held with time left, and the WAL is on the last primary's lineage.
func (w *World) checkPromote(n *Node) {
	w.checkEpoch(n, "promotes")
	w.checkLineage(n)
}

func (w *World) checkEpoch(n *Node, action string) {
	w.checkStandbyCluster(n, action)
	g := n.guard
	if g == nil || g.dead || !g.open() || n.clock() >= g.deadline() {
		w.violate("I12", "%s %s without an open, unexpired epoch", n.host, action)
		return
	}
	if nonce, ok := w.oracle.released[g.epoch()]; ok && nonce == g.nonce {
		w.violate("I13", "%s %s in epoch %d, which was released", n.host, action, g.epoch())
	}
	if a := n.agent; a != nil && a.store.seen.read && a.store.seen.epoch > g.epoch() {
		w.violate("I4", "%s %s in epoch %d after it saw epoch %d", n.host, action, g.epoch(), a.store.seen.epoch)
	}
	if n.entitled.epoch != g.epoch() || n.clock() > n.entitled.until && !g.paused() {
		w.violate("I18", "%s %s in epoch %d without a confirmed write of the lease", n.host, action, g.epoch())
	}
}

// checkLineage checks that the candidate's WAL is a prefix of the last primary's, or the reverse. It skips lineages
// that a pgregent member cannot know: those of a Patroni member, and those whose record an operator deleted.
func (w *World) checkLineage(n *Node) {
	t := &w.oracle
	if t.deleted || t.lineage == nil || n.disk.tip == nil || t.patroniLineage {
		return
	}
	if n.disk.tainted || w.patroniForked(n.disk.tip, t.lineage) {
		return
	}
	if !t.lineage.contains(n.disk.tip) && !n.disk.tip.contains(t.lineage) {
		w.violate("I12", "%s promotes at %s, which has diverged from the last primary's WAL at %s",
			n.host, position(n.disk.tip), position(t.lineage))
	}
}

// checkStartPrimary checks I12 and I14 for a start as primary. There is one unavoidable exception: after a crash
// between such a start and the writing of standby.signal, a manual start yields a primary.
func (w *World) checkStartPrimary(n *Node, s start) {
	if n.isPatroni {
		return
	}
	if s.parent == nil {
		if g := n.guard; !n.disk.signalMissed && (g == nil || g.dead || !g.open() || g.epoch() != s.epoch ||
			n.clock() >= g.deadline()) {
			w.violate("I14", "PostgreSQL on %s is started as primary outside its guard, without an open, unexpired epoch", n.host)
		}
		return
	}
	if s.parent != n.guard || s.parent.epoch() != s.epoch {
		w.violate("I12", "%s starts a primary for epoch %d, which its guard does not have", n.host, s.epoch)
		return
	}
	w.checkEpoch(n, "starts a primary")
	w.checkContinues(n)
	w.checkLineage(n)
}

// checkStream checks I10: the WAL about to be streamed continues the local WAL by content. In the following cases the
// directory is only marked as tainted:
//   - the fork comes from a Patroni member's promotion, which has no ID;
//   - the WAL receiver reconnects on its own while the agent is dead, frozen or cut off from the DCS;
//   - an operator has deleted the lease record.
//
// An agent that knew of the DCS outage must check afterwards what the receiver did. Until then the cluster is not
// Healthy.
func (w *World) checkStream(n, up *Node) {
	if up.disk.tainted {
		n.disk.tainted = true
	}
	if n.disk.tainted || up.disk.tip.contains(n.disk.tip) && !up.disk.mixed {
		return
	}
	undetectable := n.isPatroni || w.patroniForked(n.disk.tip, up.disk.tip) || n.pg.parent == nil || w.oracle.deleted
	if undetectable || n.agentless() {
		n.disk.tainted = true
		if a := n.agent; !undetectable && a != nil && w.now >= a.frozen && a.store.failed {
			n.disk.mixedUnsupervised = true
		}
		return
	}
	n.disk.mixed = true
	w.violate("I10", "%s at %s streams from %s at %s, which has different WAL at the same positions",
		n.host, position(n.disk.tip), up.host, position(up.disk.tip))
}

// agentless reports whether the WAL receiver runs without the agent's supervision.
func (n *Node) agentless() bool {
	a := n.agent
	return a == nil || n.w.now < a.frozen || a.store.failed ||
		n.w.now-a.store.lastRead > a.node.Report().LoopWait+time.Second
}

// patroniForked reports whether either side of the fork between a and b comes from a Patroni member's promotion, which
// has no ID.
func (w *World) patroniForked(a, b *record) bool {
	c := a.common(b)
	promotedByPatroni := func(r *record) bool {
		for br := r.branch; br != nil && (c == nil || br != c.branch); br = br.parent {
			if br.patroni {
				return true
			}
		}
		return false
	}
	return promotedByPatroni(a) || promotedByPatroni(b)
}

// checkRewind checks I11. pg_rewind trusts timeline IDs and LSNs, and corrupts the directory if they are misleading.
func (w *World) checkRewind(n, src *Node, safe bool) {
	if safe || w.oracle.deleted || n.isPatroni || n.disk.tainted || src.disk.tainted ||
		w.patroniForked(n.disk.tip, src.disk.tip) {
		return
	}
	w.violate("I11", "%s at %s is rewound from %s at %s, which has the same timeline ID but different WAL",
		n.host, position(n.disk.tip), src.host, position(src.disk.tip))
}

// checkDestroy checks I16: a data directory is replaced only if another member has the WAL that the last primary
// started with.
func (w *World) checkDestroy(n, src *Node) {
	t := &w.oracle
	if n.isPatroni || t.patroniLineage || n.disk.tip == nil || t.opened == nil || !n.disk.tip.contains(t.opened) {
		return
	}
	for _, o := range w.nodes {
		if o != n && o.disk.data == postgres.DataReady && o.disk.tip.contains(t.opened) && w.link(n, o) {
			return
		}
	}
	w.violate("I16", "%s at %s is overwritten from %s at %s, and no other member has the last primary's WAL up to %s",
		n.host, position(n.disk.tip), src.host, position(src.disk.tip), position(t.opened))
}

// cloneFinished is called when n has finished copying from src.
func (w *World) cloneFinished(n, src *Node) {
	n.walRemoved = false
	w.logf(n, "  copy of %s is complete at %s", src.host, position(src.disk.tip))
}

// checkFence checks L4: a healthy primary is not fenced while the record and the leader key are its own and time is
// left. A primary that rejects connections because its disk is full is not healthy.
func (w *World) checkFence(a *agent, why string) {
	n, g := a.n, a.guard
	if n.runsRolledBack == n.pg.generation {
		return
	}
	if !n.Writable() || w.now-g.frozen < 10*time.Second && g.frozen > 0 || g.dead || !g.open() || a.stop ||
		w.oracle.deleted || w.opt.EarlyExpiry || n.broken == brokenFull && !n.accepts() {
		return
	}
	rec, err := lease.ParseRecord(w.store.item(lease.KeyLease).Value)
	key := w.store.item(lease.KeyLeader)
	se := w.store.sessions[key.Session]
	if err != nil || rec.Nonce != g.nonce || rec.Epoch != g.epoch() || rec.State != lease.Held || se == nil ||
		se.host != n {
		return
	}
	if left := g.deadline() - n.clock(); left > max(g.rules.State().HeadStart, time.Second)+100*time.Millisecond {
		w.violate("L4", "%s fences a healthy primary whose lease is valid for another %v (%s)", n.host, left, why)
	}
}

// busyLoopCycles is the number of HA cycles per simulated second that counts as a busy loop.
const busyLoopCycles = 300

func (a *agent) checkBusyLoop() {
	if s := a.w.now.Truncate(time.Second); s != a.second {
		a.second, a.cycles = s, 0
	}
	a.cycles++
	if a.cycles == busyLoopCycles {
		a.w.violate("HOT", "%s ran more than %d HA cycles in one second: %s", a.n.host, busyLoopCycles, a.reason)
	}
}
