package leaseholder

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/policy"
)

// confirmation tracks whether this process knows that the lease record is current and not from a backup of the DCS
// (rule R17). It knows that once it has seen a member write the record, or if its own epoch is open.
type confirmation struct {
	hasRead        bool
	confirmed      bool
	readsStartedAt time.Duration // when the current uninterrupted series of reads began
	lastReadAt     time.Duration // when the last read arrived
	recordVersion  dcs.Version   // of the record in the last read
}

// ConfirmRecordCurrent takes in the record that was just observed, and reports whether it is known to be current.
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
	switch {
	case !c.hasRead || interrupted:
		c.hasRead = true
		c.confirmed = false
		c.readsStartedAt = now
	case changed && valid:
		c.confirmed = true
	}
	c.confirmed = c.confirmed || l.HoldsLease()
	c.lastReadAt = now
	c.recordVersion = item.Version
	return c.confirmed
}

// UnconfirmedView returns what rule R17 asks of an acquisition now. systemID is that of the local data directory.
func (l *Holder) UnconfirmedView(now time.Duration, systemID string) policy.Unconfirmed {
	c := &l.confirmation
	known := l.store.Tracker
	record, since, valid, _ := l.Record()
	left := c.readsStartedAt + max(l.config.TTL, time.Duration(record.TTL)) - now
	if c.confirmed || left <= 0 {
		return policy.Unconfirmed{}
	}
	heldByOther := valid && record.State == lease.StateHeld && record.Nonce != l.guard.Nonce
	if heldByOther && now-since >= time.Duration(record.TTL) {
		return policy.Unconfirmed{} // Rule R4b has waited, and rule R13 asks for votes.
	}
	noCluster := !valid && l.IsNewCluster() || record.Void
	if noCluster && !(known.MembersComplete && known.MatchesSystemID(systemID)) {
		return policy.Unconfirmed{} // As far as this member can tell, the cluster is new (rule R4d).
	}
	u := policy.Unconfirmed{Remaining: left}
	if known.MembersComplete {
		u.Members = slices.Clone(known.Members)
	}
	return u
}
