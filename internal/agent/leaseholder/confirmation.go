package leaseholder

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/core/policy"
)

// newestRecordEvidence tracks whether this process knows that the lease record in the DCS is the newest. After a restore
// of the DCS, the record may be older than that of a leader that is still running, so an unconfirmed record is not
// acquired at once (rule R17).
type newestRecordEvidence struct {
	hasRead       bool
	observed      bool          // this process has seen a member write the lease record
	agreed        bool          // every member has confirmed this version of the lease record
	holderStopped bool          // the members' responses also show that the holder is not running on failsafe grants
	doubtSince    time.Duration // the DCS may have been restored at any time up to this one
	lastReadAt    time.Duration // when the last read arrived
	recordVersion dcs.Version   // version of the lease record in the last read
}

// ConfirmRecordByObservedWrite processes the lease record that was just read. It reports whether this process has seen
// a member write the record, which proves that it is not left over from a restore of the DCS.
//
// A process that has not read the DCS for a ttl may have missed a change of leader and a restore, so the record counts
// as unconfirmed again. The exception is the end of an ordinary DCS outage: no other member has written the record, and
// failsafe mode is off.
func (l *Holder) ConfirmRecordByObservedWrite(snap dcs.Snapshot) bool {
	c := &l.confirmation
	now := l.Host.Now()
	item, _ := snap.Item(lease.KeyLease)
	record, _, valid, _ := l.Record()
	changed := item.Version != c.recordVersion
	changedByOther := changed && record.Nonce != l.guard.Nonce
	interrupted := now-c.lastReadAt > l.config.TTL && (changedByOther || l.config.FailsafeMode)
	wasLost := !valid || record.IsRestored()
	isEmpty := !valid && !l.store.Initialize.Valid()
	switch {
	case l.HoldsLease() && !wasLost, l.store.HasPatroniLeader(): // A Patroni leader never writes the lease record.
		*c = newestRecordEvidence{observed: true}
	case !c.hasRead, interrupted, changed && wasLost, c.observed && isEmpty:
		*c = newestRecordEvidence{doubtSince: now}
	case changed:
		*c = newestRecordEvidence{observed: true}
	}
	c.hasRead = true
	c.lastReadAt = now
	c.recordVersion = item.Version
	return c.observed
}

// ConfirmRecordWithPeers determines from the members' responses in v whether the lease record in the DCS is the newest,
// and passes the result to the lease (rule R17). It returns the zero Doubt if the record is confirmed. v.Lease and
// v.Failsafe are outdated afterwards. dataReplaced reports whether an operator has restored or upgraded the local data,
// and has thereby chosen it over that of the other members.
func (l *Holder) ConfirmRecordWithPeers(v *policy.View, dataReplaced bool) policy.LeaseRecordDoubt {
	c, known := &l.confirmation, l.store.Tracker
	record, _, _, _ := l.Record()
	isEmpty := !v.Lease.Present && !v.Cluster.Initialize.Valid()
	isNewSystem := dataReplaced && !known.MatchesSystemID(v.Server.SystemID)
	doubt := policy.LeaseRecordDoubt{Why: "this node has no saved state", StateLost: isEmpty && !dataReplaced}
	if record.IsRestored() {
		// When an upgrade tool deletes the DCS keys, members of the old version write them back. That must not block
		// the upgraded member.
		doubt.StateLost = !isNewSystem
	}
	objections, members := policy.DescribeUnconfirmedMembers(v, slices.Concat(known.Members, record.Members), v.Now-c.doubtSince)
	switch {
	case v.Lease.Open:
		doubt.Why = "this node may have been replaced as the leader"
		c.agreed = c.agreed || l.HoldsLease() && !policy.LeaderMayHaveBeenReplaced(v)
	case len(objections) > 0:
		doubt.Why = objections[0]
	case known.MembersComplete, record.IsRestored():
		c.agreed = true
		c.holderStopped = c.holderStopped || policy.HolderHasNoGrants(v)
	}
	releasedByOther := record.State == lease.StateReleased && record.Holder != l.Self.Name
	if l.config.FailsafeMode && releasedByOther && !dataReplaced {
		doubt.InMinority = 2*len(objections) > members
	}

	hasExpired := v.Lease.Held && !v.Lease.Unreleased && v.Lease.VersionAge >= v.Lease.TTL
	if !hasExpired {
		// An unconfirmed record is acquired only after a ttl. For an expired lease, that wait is already over (rule
		// R4b).
		doubt.Remaining = max(c.doubtSince+max(l.config.TTL, v.Lease.TTL)-v.Now, 0)
	}
	isNewCluster := isEmpty && (!known.MembersComplete || isNewSystem)
	if isNewCluster && !dataReplaced {
		if why := policy.WhyClusterMayAlreadyExist(v, l.store.Roster, v.Now-c.doubtSince); why != "" {
			isNewCluster = false
			doubt.Why = why
			doubt.FromRoster = true
		}
	}
	switch {
	case c.holderStopped:
		l.SetRecordEvidence(lease.EvidenceUnanimous)
		return policy.LeaseRecordDoubt{}
	case c.observed, c.agreed, isNewCluster:
		l.SetRecordEvidence(lease.EvidenceObserved)
		return policy.LeaseRecordDoubt{}
	}
	l.SetRecordEvidence(lease.EvidenceNone)
	return doubt
}
