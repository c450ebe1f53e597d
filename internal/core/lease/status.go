package lease

import (
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Status is the state of this node's open epoch according to the record (rule R2).
type Status int

// Status values.
const (
	StatusNone             Status = iota // this node has no open epoch
	StatusHeld                           // the record is ours; the leader key is ours, absent or may be rewritten
	StatusLost                           // the record is another holder's or absent: fence and close
	StatusForeignLeaderKey               // the record is ours but the leader key is not: fence, close and release
)

// Status reports whether the last DCS read shows the record and the leader key as belonging to the open epoch.
func (l *Lease) Status(session string) Status {
	switch {
	case !l.epochOpen || !l.hasObserved:
		return StatusNone
	case !l.holdsRecord():
		return StatusLost
	case l.leaderItem.Version != dcs.Absent && !l.leaderKeyIsOwnLastWrite(session) && !l.leaderKeyRewritable(session):
		return StatusForeignLeaderKey
	default:
		return StatusHeld
	}
}

// holdsRecord reports whether the record is held by this node's guard in its current or most recent epoch.
func (l *Lease) holdsRecord() bool {
	return l.recordHasOwnGuardNonce() && l.record.Epoch == l.epoch
}

// recordHasOwnGuardNonce reports whether the record is held under the nonce of this node's guard, in any epoch.
func (l *Lease) recordHasOwnGuardNonce() bool {
	isReadable := l.recordErr == nil && l.recordItem.Version != dcs.Absent
	return isReadable && l.record.State == StateHeld && l.record.Nonce == l.id.Nonce
}

// leaderKeyIsOwnLastWrite reports whether the leader key has the version that this process wrote in this epoch, and is bound
// to session (R6).
func (l *Lease) leaderKeyIsOwnLastWrite(session string) bool {
	return l.ownLeaderKeyVersion != dcs.Absent && l.leaderItem.Version == l.ownLeaderKeyVersion && l.ownLeaderKeySession == session
}

// leaderKeyRewritable reports whether the leader key is from an earlier write of this node: it has this node's name,
// and is bound to session or to the session in this node's record. The name alone is not enough, because another
// process may use it (R5).
func (l *Lease) leaderKeyRewritable(session string) bool {
	key := l.leaderItem
	hasRecordedSession := l.recordErr == nil && l.record.Nonce == l.id.Nonce && key.Session == l.record.Session
	hasOwnSession := key.Session != "" && (key.Session == session || hasRecordedSession)
	return string(key.Value) == l.id.Name && hasOwnSession
}

// NeedsRelease reports whether the record is held under our guard's nonce while the epoch is closed.
func (l *Lease) NeedsRelease() bool {
	return !l.epochOpen && l.hasObserved && l.recordHasOwnGuardNonce()
}

// HasOrphanLeaderKey reports whether the leader key is bound to session although this node does not hold the record
// (R9).
func (l *Lease) HasOrphanLeaderKey(session string) bool {
	hasKey := l.hasObserved && l.leaderItem.Version != dcs.Absent
	hasOwnSession := session != "" && l.leaderItem.Session == session
	return hasKey && hasOwnSession && !l.recordHasOwnGuardNonce()
}

// LatestEpoch returns this node's most recent epoch and whether it is still open.
func (l *Lease) LatestEpoch() (epoch uint64, open bool) { return l.epoch, l.epochOpen }

// Deadline returns the current deadline. It is valid only while the epoch is open.
func (l *Lease) Deadline() time.Duration { return l.deadline }

// LastRenewedAt returns when the last successful renewal began. It is valid only while the epoch is open.
func (l *Lease) LastRenewedAt() time.Duration { return l.lastRenewedAt }

// HasWrittenRecord reports whether this process has acquired or renewed the lease in the open epoch. Until it has, a renewal
// that an earlier process has sent may still be applied.
func (l *Lease) HasWrittenRecord() bool { return l.ownLeaderKeyVersion != dcs.Absent }

// RenewInterval returns the maximum interval between renewals (rule R1) for the configured ttl and loopWait. It uses
// the shorter of that ttl and the record's. A longer ttl has no effect on the guard's deadline until a renewal has
// written it, and a shorter one is about to be written.
func (l *Lease) RenewInterval(ttl, loopWait time.Duration) time.Duration {
	if l.epochOpen && l.holdsRecord() {
		ttl = min(ttl, time.Duration(l.record.TTL))
	}
	return RenewInterval(ttl, loopWait)
}

// EpochFirstSeenAt returns when the record's current epoch was first observed.
func (l *Lease) EpochFirstSeenAt() time.Duration { return l.epochFirstSeenAt }

// Record returns the record as last read, and when this version was first observed. ok is false if the record is absent
// or unreadable; in the latter case err is the reason.
func (l *Lease) Record() (r Record, since time.Duration, ok bool, err error) {
	return l.record, l.versionFirstSeenAt, l.recordItem.Version != dcs.Absent && l.recordErr == nil, l.recordErr
}
