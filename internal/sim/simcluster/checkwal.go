package simcluster

import (
	"time"

	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
)

// onPrimaryWritable is called when a server begins to accept writes.
func (w *World) onPrimaryWritable(n *Node) {
	t := &w.oracle
	if n.isRemote || w.standbyClusterSince != 0 { // the remote cluster's WAL is authoritative
		return
	}
	if n.isExemptFromFencing() && !n.isPatroni && (n.pg.epoch < t.highestWritableEpoch || t.lineageIsPatroni) {
		return // a documented exception: no other node can know what it writes
	}
	if t.revokedEpochs[n.pg.epoch] {
		return // it has no standbys, so it acknowledges no commit
	}
	w.checkDurability(n)
	w.checkVersion(n)
	t.highestWritableEpoch = max(t.highestWritableEpoch, n.pg.epoch)
	t.lineageTip, t.lineageTipAtOpen, t.lineageNode, t.lineageIsPatroni = n.disk.walTip, n.disk.walTip, n, n.isPatroni
	if n.disk.hasMixedWAL && !n.isPatroni {
		w.reportViolation("I10", "%s accepts connections with WAL mixed from two promotions", n.host)
	}
}

func (w *World) onWALAdvanced(n *Node) {
	if t := &w.oracle; t.lineageNode == n {
		t.lineageTip = n.disk.walTip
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
	if g == nil || g.dead || !g.hasOpenEpoch() || n.clock() >= g.deadline() {
		w.reportViolation("I12", "%s %s without an open, unexpired epoch", n.host, action)
		return
	}
	if nonce, ok := w.oracle.releasedNonceByEpoch[g.epoch()]; ok && nonce == g.nonce {
		w.reportViolation("I13", "%s %s in epoch %d, which was released", n.host, action, g.epoch())
	}
	if a := n.agent; a != nil && a.store.leaseObservation.wasObserved && a.store.leaseObservation.epoch > g.epoch() {
		w.reportViolation("I4", "%s %s in epoch %d after it saw epoch %d", n.host, action, g.epoch(),
			a.store.leaseObservation.epoch)
	}
	if n.writeEntitlement.epoch != g.epoch() || n.clock() > n.writeEntitlement.validUntil && !g.isInPauseMode() {
		w.reportViolation("I18", "%s %s in epoch %d without a confirmed write of the lease", n.host, action, g.epoch())
	}
}

// checkLineage checks that the candidate's WAL is a prefix of the last primary's, or the reverse. It skips lineages
// that a pgregent member cannot know: those of a Patroni member, and those whose record an operator deleted.
func (w *World) checkLineage(n *Node) {
	t := &w.oracle
	if t.leaseRecordTampered || t.lineageTip == nil || n.disk.walTip == nil || t.lineageIsPatroni {
		return
	}
	if n.disk.hasExcusedMixedWAL || w.patroniForked(n.disk.walTip, t.lineageTip) {
		return
	}
	if n.guard != nil && t.revokedEpochs[n.guard.epoch()] {
		return // It cannot know that it was replaced (rule R15). The check of I1 shows that it acknowledges nothing.
	}
	if w.hasDiverged(n) && !w.continuesErasedPromotion(n) {
		w.reportViolation("I12", "%s promotes at %s, which has diverged from the last primary's WAL at %s",
			n.host, formatPosition(n.disk.walTip), formatPosition(t.lineageTip))
	}
}

// hasDiverged reports whether the node's WAL and the last primary's each have records that the other lacks.
func (w *World) hasDiverged(n *Node) bool {
	last, tip := w.oracle.lineageTip, n.disk.walTip
	return last != nil && tip != nil && !last.contains(tip) && !tip.contains(last)
}

// checkStartPrimary checks I12 and I14 for a start as primary. There is one unavoidable exception: after a crash
// between such a start and the writing of standby.signal, a manual start yields a primary.
func (w *World) checkStartPrimary(n *Node, s startParams) {
	if n.isPatroni {
		return
	}
	if s.parentGuard == nil {
		if g := n.guard; !n.disk.missedStandbySignal && (g == nil || g.dead || !g.hasOpenEpoch() || g.epoch() != s.epoch ||
			n.clock() >= g.deadline()) {
			w.reportViolation("I14", "PostgreSQL on %s is started as primary outside its guard, without an open, unexpired epoch", n.host)
		}
		return
	}
	if s.parentGuard != n.guard || s.parentGuard.epoch() != s.epoch {
		w.reportViolation("I12", "%s starts a primary for epoch %d, which its guard does not have", n.host, s.epoch)
		return
	}
	w.checkEpoch(n, "starts a primary")
	w.checkTimelineContinuation(n)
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
	if up.disk.hasExcusedMixedWAL {
		n.disk.hasExcusedMixedWAL = true
	}
	if n.disk.hasExcusedMixedWAL || up.disk.walTip.contains(n.disk.walTip) && !up.disk.hasMixedWAL {
		return
	}
	undetectable := n.isPatroni || w.patroniForked(n.disk.walTip, up.disk.walTip) || n.pg.parentGuard == nil ||
		w.oracle.leaseRecordTampered
	if undetectable || n.receiverIsUnsupervised() {
		n.disk.hasExcusedMixedWAL = true
		if a := n.agent; !undetectable && a != nil && w.now >= a.frozenUntil && a.store.lastReadFailed {
			n.disk.hasUnsupervisedMixedWAL = true
		}
		return
	}
	n.disk.hasMixedWAL = true
	w.reportViolation("I10", "%s at %s streams from %s at %s, which has different WAL at the same positions",
		n.host, formatPosition(n.disk.walTip), up.host, formatPosition(up.disk.walTip))
}

// receiverIsUnsupervised reports whether the WAL receiver runs without the agent's supervision.
func (n *Node) receiverIsUnsupervised() bool {
	a := n.agent
	return a == nil || n.w.now < a.frozenUntil || a.store.lastReadFailed ||
		n.w.now-a.store.lastReadAt > a.node.Report().LoopWait+time.Second
}

// patroniForked reports whether either side of the fork between a and b comes from a Patroni member's promotion, which
// has no ID.
func (w *World) patroniForked(a, b *walRecord) bool {
	c := a.commonAncestor(b)
	promotedByPatroni := func(r *walRecord) bool {
		for br := r.branch; br != nil && (c == nil || br != c.branch); br = br.parent {
			if br.createdByPatroni {
				return true
			}
		}
		return false
	}
	return promotedByPatroni(a) || promotedByPatroni(b)
}

// checkRewind checks I11. pg_rewind trusts timeline IDs and LSNs, and corrupts the directory if they are misleading.
func (w *World) checkRewind(n, src *Node, safe bool) {
	if safe || w.oracle.leaseRecordTampered || n.isPatroni || n.disk.hasExcusedMixedWAL || src.disk.hasExcusedMixedWAL ||
		w.patroniForked(n.disk.walTip, src.disk.walTip) {
		return
	}
	w.reportViolation("I11", "%s at %s is rewound from %s at %s, which has the same timeline ID but different WAL",
		n.host, formatPosition(n.disk.walTip), src.host, formatPosition(src.disk.walTip))
}

// checkDataReplacement checks I16: a data directory is replaced only if another member has the WAL that the last
// primary started with.
func (w *World) checkDataReplacement(n, src *Node) {
	t := &w.oracle
	if n.isPatroni || t.lineageIsPatroni || n.disk.walTip == nil || t.lineageTipAtOpen == nil ||
		!n.disk.walTip.contains(t.lineageTipAtOpen) {
		return
	}
	for _, o := range w.nodes {
		if o != n && o.disk.dataState == postgres.DataReady && o.disk.walTip.contains(t.lineageTipAtOpen) &&
			w.canReach(n, o) {
			return
		}
	}
	w.reportViolation("I16", "%s at %s is overwritten from %s at %s, and no other member has the last primary's WAL up to %s",
		n.host, formatPosition(n.disk.walTip), src.host, formatPosition(src.disk.walTip), formatPosition(t.lineageTipAtOpen))
}

// onCloneFinished is called when n has finished copying from src.
func (w *World) onCloneFinished(n, src *Node) {
	n.walRemoved = false
	w.logf(n, "  copy of %s is complete at %s", src.host, formatPosition(src.disk.walTip))
}

// checkNoSpuriousFence checks L4: a healthy primary is not fenced while the record and the leader key are its own and
// time is left. A primary that rejects connections because its disk is full is not healthy.
func (w *World) checkNoSpuriousFence(a *agent, why string) {
	n, g := a.n, a.guard
	if n.rolledBackGeneration == n.pg.generation {
		return
	}
	if !n.Writable() || w.now-g.frozenUntil < 10*time.Second && g.frozenUntil > 0 || g.dead || !g.hasOpenEpoch() ||
		a.stopRequested ||
		w.oracle.leaseRecordTampered || w.opt.EarlyExpiry || n.postgresFault == faultDiskFull && !n.acceptsConnections() {
		return
	}
	rec, err := lease.ParseRecord(w.store.item(lease.KeyLease).Value)
	key := w.store.item(lease.KeyLeader)
	se := w.store.sessions[key.Session]
	if err != nil || rec.Nonce != g.nonce || rec.Epoch != g.epoch() || rec.State != lease.StateHeld || se == nil ||
		se.host != n {
		return
	}
	if left := g.deadline() - n.clock(); left > max(g.rules.State().HeadStart, time.Second)+100*time.Millisecond {
		w.reportViolation("L4", "%s fences a healthy primary whose lease is valid for another %v (%s)", n.host, left, why)
	}
}

// busyLoopCycles is the number of HA cycles per simulated second that counts as a busy loop.
const busyLoopCycles = 300

func (a *agent) checkBusyLoop() {
	if s := a.w.now.Truncate(time.Second); s != a.currentSecond {
		a.currentSecond, a.cyclesThisSecond = s, 0
	}
	a.cyclesThisSecond++
	if a.cyclesThisSecond == busyLoopCycles {
		a.w.reportViolation("HOT", "%s ran more than %d HA cycles in one second: %s", a.n.host, busyLoopCycles, a.lastReason)
	}
}
