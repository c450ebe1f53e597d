package simcluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/policy"
)

// Violation is a violation of an invariant.
type Violation struct {
	ID string // the invariant's name in docs/protocol.md, such as I1 or G2
	At time.Duration
	// What describes the violation.
	What string
}

// String returns the invariant, the time and the description.
func (v Violation) String() string {
	return fmt.Sprintf("%s violated at %.3fs: %s", v.ID, v.At.Seconds(), v.What)
}

const maxViolations = 20

// oracle is global knowledge of the simulator that no node has.
type oracle struct {
	overriddenPause lease.Record // the last paused record that a forced failover replaced

	applyingStep *inFlightLeaseStep // the lease step that the DCS is applying right now

	// The lineage is the authoritative WAL: that of the server that most recently began to accept writes.
	lineageTip       *walRecord // its current end
	lineageTipAtOpen *walRecord // its end when the server began to accept writes
	lineageNode      *Node
	lineageIsPatroni bool // that server belongs to a Patroni member

	nonceByEpoch []string // nonces[e] acquired epoch e
	highestEpoch uint64   // the highest epoch that was ever in the record
	// leaseRecordTampered is set once an operator has deleted or overwritten the record. Epochs may then repeat, and
	// promotion IDs are lost.
	leaseRecordTampered  bool
	releasedNonceByEpoch map[uint64]string // the nonce of each epoch that was released with a proof
	revokedEpochs        map[uint64]bool   // epochs that were replaced before their deadline (rule R15)

	lastDurableCommit *walRecord // the last commit that is guaranteed by synchronous replication

	supersededSystemID string // the system identifier from before a committed upgrade
	revertAccepted     bool   // an operator has asked to return to it

	highestWritableEpoch uint64 // the highest epoch in which a server accepted writes
	highestAckedEpoch    uint64 // the highest epoch in which a write was acknowledged
}

// inFlightLeaseStep describes a step of the lease protocol that is in flight to the DCS.
type inFlightLeaseStep struct {
	sender         *Node
	sentAt         time.Duration // when the first request of the sequence was sent, on the sender's clock
	record         lease.Record
	hadNoOpenEpoch bool          // the sender's guard had no open epoch
	senderClock    time.Duration // the sender's clock at the simulated time at
	simTime        time.Duration
	observation    leaseObservation // what the sender knew about the record
	crashedWALTip  *walRecord       // see agent.crashedWALTip
}

func (w *World) reportViolation(id, format string, args ...any) {
	v := Violation{ID: id, At: w.now, What: fmt.Sprintf(format, args...)}
	for _, old := range w.violations {
		if old.ID == v.ID && old.What == v.What {
			return
		}
	}
	w.violations = append(w.violations, v)
	if w.opt.Out != nil {
		w.opt.Out("!! " + v.String())
	}
}

// Violations returns the invariant violations so far.
func (w *World) Violations() []Violation { return w.violations }

// checkInvariants runs after every event.
func (w *World) checkInvariants() {
	var first *Node
	for _, n := range w.nodes {
		if n.pg.state == pgStopped && len(n.orphanedBackends) == 0 {
			continue
		}
		n.trackUnfenceable()
		if !n.mayAcknowledge() || n.isExemptFromFencing() || n.isRevoked() {
			continue
		}
		if first != nil {
			w.reportTwoWriters(first, n)
		}
		first = n
		switch {
		case n.isPatroni:
		case n.isGuardInPauseMode():
			w.checkPauseIsRecorded(n)
		default:
			w.checkRenewalCovers(n)
			w.checkPatroniLeader(n)
		}
	}
}

// reportTwoWriters reports a violation of I1. In a cluster with Patroni members, I1 holds only among pgregent members.
func (w *World) reportTwoWriters(a, b *Node) {
	if a.isPatroni || b.isPatroni || a.isGuardInPauseMode() || b.isGuardInPauseMode() {
		return
	}
	ea, _ := a.servingEpochAndGuard()
	eb, _ := b.servingEpochAndGuard()
	w.reportViolation("I1", "%s (epoch %d) and %s (epoch %d) can both acknowledge writes", a.host, ea, b.host, eb)
}

// onWriteAcknowledged is called for each acknowledged write. It checks I1 over time: no write is acknowledged after one
// of a later epoch.
func (w *World) onWriteAcknowledged(n *Node, epoch uint64) {
	t := &w.oracle
	if n.isPatroni || n.isGuardInPauseMode() || t.leaseRecordTampered || n.isExemptFromFencing() {
		return
	}
	if epoch < t.highestAckedEpoch {
		w.reportViolation("I1", "%s acknowledges a write of epoch %d after one of epoch %d was acknowledged", n.host, epoch,
			t.highestAckedEpoch)
	}
	t.highestAckedEpoch = max(t.highestAckedEpoch, epoch)
}

// trackUnfenceable records the last time at which no process could fence n.
func (n *Node) trackUnfenceable() {
	h := n.isUnfenceable()
	if h || n.wasUnfenceable {
		n.unfenceableUntil = n.w.now
	}
	n.wasUnfenceable = h
}

// isExemptFromFencing reports whether one of the two exceptions in docs/safety.md applies.
//
// First, while the agent, the guard and the postmaster are all dead or frozen, nothing can terminate statements in
// flight, or the sessions of a frozen postmaster. The first process that can act again has lease.FenceBound to do so.
// Second, a server may be started manually after a crash between its start as primary and the writing of
// standby.signal. That exception includes its orphaned backends.
func (n *Node) isExemptFromFencing() bool {
	left := slices.ContainsFunc(n.orphanedBackends, func(s *statement) bool { return s.startedWithoutSignal })
	return n.pg.startedWithoutSignal || left || n.wasUnfenceable || n.unfenceableUntil > 0 &&
		n.w.now-n.unfenceableUntil <= lease.FenceBound
}

// checkPauseIsRecorded checks the part of I2 that applies to a pause: while a guard has no deadline, the record of its
// epoch cannot expire.
func (w *World) checkPauseIsRecorded(n *Node) {
	rec, err := w.parseLeaseRecord(w.store.item(lease.KeyLease).Value)
	ownRecord := err == nil && rec.Nonce == n.guard.nonce && rec.Epoch == n.guard.epoch()
	if ownRecord && !rec.Paused && !w.oracle.leaseRecordTampered {
		w.reportViolation("I2", "the guard of %s has no deadline, although the record of epoch %d can expire", n.host, rec.Epoch)
	}
}

// isGuardInPauseMode reports whether the node's guard has no deadline because the cluster was paused at its last
// renewal. Until it learns that the pause has ended, the operator is responsible for there being only one writer.
// That remains so for an epoch whose paused record an operator has overridden (rule R4b).
func (n *Node) isGuardInPauseMode() bool {
	return n.guard != nil && n.guard.hasOpenEpoch() && (n.guard.isInPauseMode() || n.guard.nonce == n.w.oracle.overriddenPause.Nonce &&
		n.guard.epoch() == n.w.oracle.overriddenPause.Epoch)
}

// checkRenewalCovers checks I2 and the second half of I13: a writer has an open epoch that a confirmed renewal covers.
func (w *World) checkRenewalCovers(n *Node) {
	epoch, g := n.servingEpochAndGuard()
	if n.writeEntitlement.epoch != epoch || n.clock() > n.writeEntitlement.validUntil+n.fenceBound() {
		w.reportViolation("I2", "%s can acknowledge writes in epoch %d at %v on its clock, but its renewals only last until %v",
			n.host, epoch, n.clock()-n.clockBase, n.writeEntitlement.validUntil-n.clockBase)
	}
	if g == nil {
		return
	}
	if !g.dead && !g.hasOpenEpoch() && g.epoch() == epoch {
		w.reportViolation("I2", "%s can acknowledge writes in epoch %d, which its guard has closed", n.host, epoch)
	}
	if nonce, ok := w.oracle.releasedNonceByEpoch[epoch]; ok && nonce == g.nonce {
		w.reportViolation("I13", "%s can acknowledge writes in epoch %d, which was released", n.host, epoch)
	}
}

// fenceBound returns lease.FenceBound on the node's clock.
func (n *Node) fenceBound() time.Duration {
	return time.Duration(float64(lease.FenceBound)*n.clockRate) + time.Microsecond
}

// checkPatroniLeader checks G2: if the DCS expires no session early, no pgregent member accepts writes while a Patroni
// member legitimately holds the leader key.
func (w *World) checkPatroniLeader(n *Node) {
	if w.opt.EarlyExpiry {
		return
	}
	it := w.store.item(lease.KeyLeader)
	if se := w.store.sessions[it.Session]; se != nil && se.isPatroni && se.host != n && !n.patroniMayIgnoreGrants(se.host) {
		w.reportViolation("G2", "%s accepts writes while the Patroni member %s legitimately holds the leader key",
			n.host, se.host.host)
	}
}

// patroniMayIgnoreGrants reports whether the Patroni member other may acquire the leader key while n runs on failsafe
// grants, which no rule of pgregent can prevent. Patroni forgets its consent when it restarts, and the holder cannot
// learn that a listed member now runs Patroni. This applies to a member that started shortly before the holder's last
// write or later, and to one whose request for the key was delayed.
func (n *Node) patroniMayIgnoreGrants(other *Node) bool {
	return n.writeEntitlement.extendedByGrants && (n.w.opt.Net.Late > 0 ||
		other.patroniStartedAt > n.writeEntitlement.lastConfirmedAt-20*time.Second)
}

// writeEntitlement is how long confirmed renewals allow a node to write, computed independently of lease.Lease.
type writeEntitlement struct {
	epoch      uint64
	validUntil time.Duration // on the node's clock
	// lastConfirmedAt is when a renewal was last confirmed. extendedByGrants indicates that grants have extended the
	// deadline since.
	lastConfirmedAt  time.Duration
	renewalSentAt    time.Duration // when that renewal's first request was sent, on the node's clock
	extendedByGrants bool
}

// describeLeaseStep describes a transaction that is about to be sent, or returns nil if it does not write the lease
// record. The write's validity counts from before the preceding session renewal.
func (w *World) describeLeaseStep(a *agent, txn dcs.Txn) *inFlightLeaseStep {
	for _, op := range txn.Then {
		if op.Key == lease.KeyLease && !op.Delete {
			r, _ := w.parseLeaseRecord(op.Value)
			return &inFlightLeaseStep{sender: a.n, sentAt: a.store.lastRenewalSentAt, senderClock: a.n.clock(),
				simTime: w.now, record: r, observation: a.store.leaseObservation, crashedWALTip: a.crashedWALTip(),
				hadNoOpenEpoch: a.n.guard == nil || !a.n.guard.hasOpenEpoch()}
		}
	}
	return nil
}

// checkStore checks a change to the DCS.
func (w *World) checkStore(by *Node, before []dcs.Item) {
	old := dcs.Snapshot{Items: before}
	was, _ := old.Item(lease.KeyLease)
	is := w.store.item(lease.KeyLease)
	if was.Version != is.Version && is.Version != dcs.Absent {
		w.checkLeaseRecord(old, was, is)
	}
	if w.store.item(cluster.KeyUpgrade).Version == w.store.revision {
		if u := dcsstate.Decode(w.store.snapshot()).Upgrade; u.Committed() {
			w.oracle.supersededSystemID = u.OldSystemID
		}
	}
	key, _ := old.Item(lease.KeyLeader)
	if key.Version != w.store.item(lease.KeyLeader).Version && by != nil && !by.isPatroni {
		if se := w.store.sessions[key.Session]; se != nil && se.isPatroni && se.host != by {
			w.reportViolation("G4", "%s removed the leader key of %s, whose session is still valid", by.host, se.host.host)
		}
	}
}

// checkLeaseRecord checks I3, I4 and the first half of I13.
func (w *World) checkLeaseRecord(before dcs.Snapshot, was, is dcs.Item) {
	t := &w.oracle
	rec, err := w.parseLeaseRecord(is.Value)
	if err != nil {
		return // an operator wrote an invalid value
	}
	old, oldErr := w.parseLeaseRecord(was.Value)
	known := was.Version != dcs.Absent && oldErr == nil
	if known && rec.Epoch < old.Epoch && !t.leaseRecordTampered { // otherwise the DCS was restored from a backup
		w.reportViolation("I4", "the epoch went back from %d to %d", old.Epoch, rec.Epoch)
	}
	s := t.applyingStep
	if s == nil {
		return // written by an operator
	}
	if (!known || rec.Epoch != old.Epoch) && rec.State == lease.StateHeld {
		w.checkAcquire(s, before, old, known, rec)
	}
	if rec.State == lease.StateReleased && (!known || old.State == lease.StateHeld) {
		t.releasedNonceByEpoch[rec.Epoch] = rec.Nonce
		w.checkPatroniTarget(s.sender, rec)
		w.checkCrashFailover(s, rec)
		for _, n := range w.nodes {
			epoch, g := n.servingEpochAndGuard()
			shutDown := n.pg.state == pgStopping && n.disk.cleanlyShutDown // the remaining processes acknowledge nothing
			if (n.pg.state == pgStopped || n.pg.launchedAsPrimary) && !shutDown && epoch == rec.Epoch && g != nil &&
				g.nonce == rec.Nonce {
				w.reportViolation("I13", "epoch %d is released while PostgreSQL of %s still runs in it", rec.Epoch, n.host)
			}
		}
	}
}

// checkPatroniTarget checks I15 for a Patroni target. It cannot read the release and acquires the leader key as soon as
// that is free, so it must already have all of the WAL. There are two exceptions: the leader's agent is stopping, so
// some member has to take over, or the target ran pgregent until recently, which the leader may not know yet.
func (w *World) checkPatroniTarget(by *Node, rec lease.Record) {
	metadata, _ := cluster.ParseLeaseMetadata(rec.Metadata)
	to := w.nodeOf(metadata.Target)
	if to == nil || !to.isPatroni || w.now-to.patroniStartedAt < time.Minute || by.agent == nil || by.agent.stopRequested ||
		to.disk.walTip == nil || to.disk.walTip.lsn >= metadata.End.LSN {
		return
	}
	w.reportViolation("I15", "%s releases the lease to %s, a Patroni member at %s, although its own WAL ends at %v", by.host,
		to.host, formatPosition(to.disk.walTip), metadata.End)
}

// checkAcquire checks I3: the replaced record was released with a proof, was unchanged for its ttl on the candidate's
// clock, belongs to the candidate's own closed epoch, or has a holder that can no longer acknowledge commits.
func (w *World) checkAcquire(s *inFlightLeaseStep, before dcs.Snapshot, old lease.Record, known bool, rec lease.Record) {
	was, _ := before.Item(lease.KeyLease)
	t := &w.oracle
	if !known && t.highestEpoch > 0 {
		t.leaseRecordTampered = true
	}
	for int(rec.Epoch) >= len(t.nonceByEpoch) {
		t.nonceByEpoch = append(t.nonceByEpoch, "")
	}
	if nonce := t.nonceByEpoch[rec.Epoch]; nonce != "" && nonce != rec.Nonce && !t.leaseRecordTampered {
		w.reportViolation("I4", "epoch %d was acquired by both %s and %s", rec.Epoch, nonce, rec.Nonce)
	}
	t.nonceByEpoch[rec.Epoch] = rec.Nonce
	delete(t.releasedNonceByEpoch, rec.Epoch)
	now := s.senderClock + w.now - s.simTime // its host may have rebooted since
	waited := s.observation.wasObserved && s.observation.version == was.Version &&
		now-s.observation.firstSeenAt >= time.Duration(old.TTL)
	if known {
		w.checkHandover(s.sender, before, old, waited && now-s.observation.firstSeenAt > 2*time.Duration(old.TTL))
	}
	switch {
	case known && old.State == lease.StateReleased:
	case known && old.Nonce == rec.Nonce && s.hadNoOpenEpoch:
	case known && w.nodeOf(old.Holder) != nil && w.nodeOf(old.Holder).cannotAcknowledge(old.Stamp()):
		t.revokedEpochs[old.Epoch] = true
	case known && waited:
	case known:
		w.reportViolation("I3", "%s acquired epoch %d before the lease of %s was released or expired", s.sender.host,
			rec.Epoch,
			old.Holder)
	case t.highestEpoch == 0 || w.isNewCluster(s.sender, before):
	case s.observation.wasObserved && s.observation.version == was.Version &&
		now-s.observation.firstSeenAt >= s.observation.missingRecordWait():
	default:
		w.reportViolation("I3", "%s replaced a missing or unreadable lease record without waiting", s.sender.host)
	}
	if known && old.Paused && dcsstate.Decode(before).Failover.Candidate == s.sender.name {
		t.overriddenPause = old
	}
	t.highestEpoch = max(t.highestEpoch, rec.Epoch)
	for _, n := range w.nodes {
		if n != s.sender && n.mayAcknowledge() && !n.isPatroni && !n.isGuardInPauseMode() && !n.isExemptFromFencing() &&
			!n.isRevoked() {
			w.reportViolation("I3", "%s acquired epoch %d while %s can acknowledge writes", s.sender.host, rec.Epoch, n.host)
		}
	}
}

// checkHandover checks I15: after a clean shutdown that recorded the end of the WAL, no member with less WAL acquires
// the lease while the previous leader could resume, unless an operator requested a failover or tagged that leader
// nofailover. A release that was restored from a backup of the DCS does not count. overdue reports whether n has seen
// the release for more than twice the ttl.
func (w *World) checkHandover(n *Node, before dcs.Snapshot, old lease.Record, overdue bool) {
	metadata, _ := cluster.ParseLeaseMetadata(old.Metadata)
	end := metadata.End
	if old.State != lease.StateReleased || old.Epoch < w.oracle.highestEpoch || end.LSN == 0 || old.Holder == n.name ||
		n.disk.walTip == nil || n.disk.walTip.lsn >= end.LSN {
		return
	}
	if n.rolledBackAt != 0 && w.now-n.rolledBackAt < time.Second {
		return // It decided before the rollback. It must release the lease again, which checkDurability verifies.
	}
	if last := w.nodeOf(old.Holder); last.disk.walTip != nil && last.disk.walTip.lsn < end.LSN &&
		(last.rolledBackAt != 0 || last.disk.walTip.position().Timeline > end.Timeline) {
		return // The last leader no longer has that WAL: it was rolled back, or has followed a Patroni leader since.
	}
	if last := w.nodeOf(old.Holder); overdue &&
		(last.agent == nil || last.agent.frozenUntil > w.now || !last.canReachDCS() || last.timesOutOnSlowDCS()) {
		return // The last leader still has a member key, but cannot act, and the others have stopped waiting for it.
	}
	c := dcsstate.Decode(before)
	if tl := c.History.Timeline(); tl > end.Timeline && n.disk.walTip.position().Timeline == tl && !c.Config.StandbyCluster {
		return // A Patroni member was promoted after the release, so the holder in the record is not the last leader.
	}
	last, exists := c.Member(old.Holder)
	if a := w.nodeOf(old.Holder).agent; w.opt.WatchCache && (a == nil || last.Session != a.store.sessionID) {
		return // its stale key may live on for long, and no member has seen its new agent
	}
	if f := c.Failover; !exists || last.Role == cluster.RoleUninitialized || f.Candidate == n.name && f.Leader == "" ||
		w.nodeOf(old.Holder).tags.NoFailover() {
		return
	}
	w.reportViolation("I15", "%s takes over at %s although %s is available and its WAL ends at %v", n.host,
		formatPosition(n.disk.walTip), old.Holder, end)
}

// timesOutOnSlowDCS reports whether the node's agent cannot read the DCS because of an injected delay.
func (n *Node) timesOutOnSlowDCS() bool {
	return n.dcsDelay > 0 && n.agent.node != nil && n.agent.node.Report().Reason == string(policy.ReasonDCSUnreachable)
}

// isNewCluster reports whether the cluster is new in the sense of rule R4d: no node other than n has claimed the
// initialize key.
func (w *World) isNewCluster(n *Node, before dcs.Snapshot) bool {
	it, _ := before.Item(cluster.KeyInitialize)
	se := w.store.sessions[it.Session]
	return it.Version == dcs.Absent || se != nil && se.host == n
}

// onLeaseStepConfirmed records that the sender of a lease write has received the response, and may now rely on it.
func (w *World) onLeaseStepConfirmed(s *inFlightLeaseStep) {
	if s.record.State != lease.StateHeld {
		return
	}
	until := s.sentAt + lease.Validity(time.Duration(s.record.TTL))
	if s.sender.writeEntitlement.epoch != s.record.Epoch {
		s.sender.writeEntitlement = writeEntitlement{epoch: s.record.Epoch}
	}
	s.sender.writeEntitlement.validUntil = max(s.sender.writeEntitlement.validUntil, until)
	s.sender.writeEntitlement.lastConfirmedAt, s.sender.writeEntitlement.renewalSentAt,
		s.sender.writeEntitlement.extendedByGrants = w.now, s.sentAt, false
}
