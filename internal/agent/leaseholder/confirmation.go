package leaseholder

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/policy"
)

// confirmation tracks whether this process knows that the DCS has the newest lease record (rule R17).
type confirmation struct {
	hasRead       bool
	observed      bool          // this process has seen a member write the record
	agreed        bool          // every member has confirmed this version of the record
	holderStopped bool          // their responses also show that its holder is not running on failsafe grants
	doubtSince    time.Duration // the DCS may have been set back until this time
	lastReadAt    time.Duration // when the last read arrived
	recordVersion dcs.Version   // of the record in the last read
}

// ConfirmRecordCurrent takes in the record that was just observed, and reports whether a member was seen to write it.
//
// A process that has not read the DCS for a ttl may have missed a change of leader and a restore, so it starts over.
// It does not if no other member has written the record and failsafe mode is off: an ordinary DCS outage ends so.
func (l *Holder) ConfirmRecordCurrent(snap dcs.Snapshot) bool {
	c := &l.confirmation
	now := l.host.Now()
	item, _ := snap.Item(lease.KeyLease)
	record, _, valid, _ := l.Record()
	changed := item.Version != c.recordVersion
	changedByOther := changed && record.Nonce != l.guard.Nonce
	interrupted := now-c.lastReadAt > l.config.TTL && (changedByOther || l.config.FailsafeMode)
	wasLost := !valid || record.IsRestored()
	isEmpty := !valid && !l.store.Initialize.Valid()
	switch {
	case l.HoldsLease() && !wasLost, l.store.HasPatroniLeader(): // A Patroni leader never writes the record.
		*c = confirmation{observed: true}
	case !c.hasRead, interrupted, changed && wasLost, c.observed && isEmpty:
		*c = confirmation{doubtSince: now}
	case changed:
		*c = confirmation{observed: true}
	}
	c.hasRead = true
	c.lastReadAt = now
	c.recordVersion = item.Version
	return c.observed
}

// Confirm evaluates rule R17 with the members' responses in v, and passes the result to the lease. v.Lease and v.Failsafe
// are outdated afterwards. dataReplaced reports whether an operator has restored or upgraded the local data, and has
// thereby chosen it over that of the other members.
func (l *Holder) Confirm(v *policy.View, dataReplaced bool) policy.Doubt {
	c, known := &l.confirmation, l.store.Tracker
	record, _, _, _ := l.Record()
	isEmpty := !v.Lease.Present && !v.Cluster.Initialize.Valid()
	isNewSystem := dataReplaced && !known.MatchesSystemID(v.Server.SystemID)
	doubt := policy.Doubt{Why: "this node has no saved state", StateLost: isEmpty && !dataReplaced}
	if record.IsRestored() { // Members of the old version write their copy back when an upgrade deletes the keys.
		doubt.StateLost = !isNewSystem
	}
	objections, members := policy.Objections(v, slices.Concat(known.Members, record.Members), v.Now-c.doubtSince)
	switch {
	case v.Lease.Open:
		doubt.Why = "this node may have been replaced as the leader"
		c.agreed = c.agreed || l.HoldsLease() && !policy.MayHaveBeenReplaced(v)
	case len(objections) > 0:
		doubt.Why = objections[0]
	case known.MembersComplete, record.IsRestored():
		c.agreed = true
		c.holderStopped = c.holderStopped || policy.HolderHasNoGrants(v)
	}
	releasedByOther := record.State == lease.StateReleased && record.Holder != l.self.Name
	if l.config.FailsafeMode && releasedByOther && !dataReplaced {
		doubt.InMinority = 2*len(objections) > members
	}

	hasExpired := v.Lease.Held && !v.Lease.Unreleased && v.Lease.VersionAge >= v.Lease.TTL
	if !hasExpired { // Otherwise rule R4b has waited already.
		doubt.Remaining = max(c.doubtSince+max(l.config.TTL, v.Lease.TTL)-v.Now, 0)
	}
	isNewCluster := isEmpty && (!known.MembersComplete || isNewSystem)
	if isNewCluster && !dataReplaced {
		if why := policy.WhyClusterMayExist(v, l.store.Roster, v.Now-c.doubtSince); why != "" {
			isNewCluster = false
			doubt.Why = why
			doubt.FromRoster = true
		}
	}
	switch {
	case c.holderStopped:
		l.SetEvidence(lease.EvidenceUnanimous)
		return policy.Doubt{}
	case c.observed, c.agreed, isNewCluster:
		l.SetEvidence(lease.EvidenceObserved)
		return policy.Doubt{}
	}
	l.SetEvidence(lease.EvidenceNone)
	return doubt
}
