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
	started   bool
	confirmed bool
	since     time.Duration // when the current uninterrupted series of reads began
	last      time.Duration // when the last read arrived
	version   dcs.Version   // of the record in the last read
}

// Confirm takes in the record that was just observed, and reports whether it is known to be current.
//
// A process that has not read the DCS for a ttl may have missed a change of leader and a restore, so it starts over.
// It does not if no other member has written the record and failsafe mode is off: an ordinary DCS outage ends so.
func (l *Holder) Confirm(snap dcs.Snapshot) bool {
	c := &l.confirmation
	now := l.host.Now()
	item, _ := snap.Item(lease.KeyLease)
	record, _, valid, _ := l.Record()
	changed := item.Version != c.version
	changedByOther := changed && record.Nonce != l.guard.Nonce
	interrupted := now-c.last > l.config.TTL && (changedByOther || l.config.FailsafeMode)
	switch {
	case !c.started || interrupted:
		c.started = true
		c.confirmed = false
		c.since = now
	case changed && valid:
		c.confirmed = true
	}
	c.confirmed = c.confirmed || l.Held()
	c.last = now
	c.version = item.Version
	return c.confirmed
}

// Unconfirmed returns what rule R17 asks of an acquisition now. systemID is that of the local data directory.
func (l *Holder) Unconfirmed(now time.Duration, systemID string) policy.Unconfirmed {
	c := &l.confirmation
	known := l.store.Tracker
	record, since, valid, _ := l.Record()
	left := c.since + max(l.config.TTL, time.Duration(record.TTL)) - now
	if c.confirmed || left <= 0 {
		return policy.Unconfirmed{}
	}
	heldByOther := valid && record.State == lease.Held && record.Nonce != l.guard.Nonce
	if heldByOther && now-since >= time.Duration(record.TTL) {
		return policy.Unconfirmed{} // Rule R4b has waited, and rule R13 asks for votes.
	}
	noCluster := !valid && l.Fresh() || record.Void
	if noCluster && !(known.Complete && known.Describes(systemID)) {
		return policy.Unconfirmed{} // As far as this member can tell, the cluster is new (rule R4d).
	}
	u := policy.Unconfirmed{Remaining: left}
	if known.Complete {
		u.Members = slices.Clone(known.Members)
	}
	return u
}
