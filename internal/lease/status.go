package lease

import (
	"errors"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Status is the state of this node's open epoch according to the record (rule R2).
type Status int

// Status values.
const (
	StatusNone    Status = iota // this node has no open epoch
	StatusHeld                  // the record is ours; the leader key is ours, absent or may be rewritten
	StatusLost                  // the record is another holder's or absent: fence and close
	StatusForeign               // the record is ours but the leader key is not: fence, close and release
)

// Status evaluates the last observation.
func (l *Lease) Status(session string) Status {
	switch {
	case !l.open || !l.read:
		return StatusNone
	case !l.holdsRecord():
		return StatusLost
	case l.leader.Version != dcs.Absent && !l.leaderKeyCurrent(session) && !l.leaderKeyRewritable(session):
		return StatusForeign
	default:
		return StatusHeld
	}
}

// holdsRecord reports whether the record is held by this node's guard in its current or most recent epoch.
func (l *Lease) holdsRecord() bool {
	return l.recordErr == nil && l.item.Version != dcs.Absent && l.record.State == Held &&
		l.record.Nonce == l.id.Nonce && l.record.Epoch == l.epoch
}

// leaderKeyCurrent reports whether the leader key has the version that this process wrote in this epoch, and is bound
// to session (R6).
func (l *Lease) leaderKeyCurrent(session string) bool {
	return l.ownVersion != dcs.Absent && l.leader.Version == l.ownVersion && l.ownSession == session
}

// leaderKeyRewritable reports whether the leader key is from an earlier write of this node: it has this node's name,
// and is bound to session or to the session in this node's record. The name alone is not enough, because another
// process may use it (R5).
func (l *Lease) leaderKeyRewritable(session string) bool {
	return string(l.leader.Value) == l.id.Name && l.leader.Session != "" &&
		(l.leader.Session == session || (l.recordErr == nil && l.record.Nonce == l.id.Nonce &&
			l.leader.Session == l.record.Session))
}

// Unreleased reports whether the record is held under our guard's nonce while the epoch is closed.
func (l *Lease) Unreleased() bool {
	return !l.open && l.read && l.item.Version != dcs.Absent && l.recordErr == nil &&
		l.record.State == Held && l.record.Nonce == l.id.Nonce
}

// Orphan reports whether the leader key is bound to session although this node does not hold the record (R9).
func (l *Lease) Orphan(session string) bool {
	if !l.read || session == "" || l.leader.Version == dcs.Absent || l.leader.Session != session {
		return false
	}
	isOwn := l.recordErr == nil && l.item.Version != dcs.Absent && l.record.State == Held && l.record.Nonce == l.id.Nonce
	return !isOwn
}

// Open returns this node's most recent epoch and whether it is still open.
func (l *Lease) Open() (epoch uint64, open bool) { return l.epoch, l.open }

// Deadline returns the current deadline. It is valid only while the epoch is open.
func (l *Lease) Deadline() time.Duration { return l.deadline }

// Renewed returns when the last successful renewal began. It is valid only while the epoch is open.
func (l *Lease) Renewed() time.Duration { return l.renewed }

// RenewEvery returns the maximum interval between renewals (rule R1) for the configured ttl and loopWait. It uses the
// shorter of that ttl and the record's. A longer ttl has no effect on the guard's deadline until a renewal has written
// it, and a shorter one is about to be written.
func (l *Lease) RenewEvery(ttl, loopWait time.Duration) time.Duration {
	if l.open && l.holdsRecord() {
		ttl = min(ttl, time.Duration(l.record.TTL))
	}
	return RenewEvery(ttl, loopWait)
}

// EpochSince returns when the record's current epoch was first observed.
func (l *Lease) EpochSince() time.Duration { return l.epochSince }

// Record returns the record as last read, and when this version was first observed. ok is false if the record is absent
// or unreadable; in the latter case err is the reason.
func (l *Lease) Record() (r Record, since time.Duration, ok bool, err error) {
	return l.record, l.since, l.item.Version != dcs.Absent && l.recordErr == nil, l.recordErr
}

// Stored returns the record as last read, even if it is stale (R4d). It returns the zero Record if the record is absent
// or unreadable.
func (l *Lease) Stored() Record {
	if errors.Is(l.recordErr, errStaleRecord) {
		r, _ := ParseRecord(l.item.Value)
		return r
	}
	return l.record
}
