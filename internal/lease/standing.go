package lease

import (
	"errors"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Standing is what the record says of this node's open epoch (rule R2).
type Standing int

// Standings.
const (
	StandingNone    Standing = iota // no epoch is open here
	StandingMine                    // record ours; `leader` ours, absent, or an own one to be written anew
	StandingLost                    // record foreign or absent: fence, close
	StandingForeign                 // record ours, `leader` another's: fence, close, release
)

// Standing judges the last observation.
func (l *Lease) Standing(session string) Standing {
	switch {
	case !l.open || !l.read:
		return StandingNone
	case !l.recordMine():
		return StandingLost
	case l.leader.Version != dcs.Absent && !l.leaderOurs(session) && !l.leaderOwn(session):
		return StandingForeign
	default:
		return StandingMine
	}
}

// recordMine: held, by our guard, in the epoch that is (or was last) open here.
func (l *Lease) recordMine() bool {
	return l.recordErr == nil && l.item.Version != dcs.Absent && l.record.State == Held &&
		l.record.Nonce == l.id.Nonce && l.record.Epoch == l.epoch
}

// leaderOurs: the version is the one a put of this epoch and process returned, on the session that is renewed (R6).
func (l *Lease) leaderOurs(session string) bool {
	return l.made != dcs.Absent && l.leader.Version == l.made && l.madeSession == session
}

// leaderOwn: an own key of an earlier put or life, to be written anew: our name, on our session or on the one that our
// own record names. The name alone proves nothing: another program may run under it (R5).
func (l *Lease) leaderOwn(session string) bool {
	return string(l.leader.Value) == l.id.Name && l.leader.Session != "" &&
		(l.leader.Session == session || (l.recordErr == nil && l.record.Nonce == l.id.Nonce &&
			l.leader.Session == l.record.Session))
}

// Unreleased reports whether the record is held under our guard's nonce while the epoch is closed.
func (l *Lease) Unreleased() bool {
	return !l.open && l.read && l.item.Version != dcs.Absent && l.recordErr == nil &&
		l.record.State == Held && l.record.Nonce == l.id.Nonce
}

// Orphan reports whether `leader` hangs on our session while the record is not our own (R9).
func (l *Lease) Orphan(session string) bool {
	if !l.read || session == "" || l.leader.Version == dcs.Absent || l.leader.Session != session {
		return false
	}
	mine := l.recordErr == nil && l.item.Version != dcs.Absent && l.record.State == Held && l.record.Nonce == l.id.Nonce
	return !mine
}

// Open reports whether this node's epoch is open, and which it is; the epoch stays known after it closed.
func (l *Lease) Open() (epoch uint64, open bool) { return l.epoch, l.open }

// Deadline is what the last counted renewal gave; meaningful while Open.
func (l *Lease) Deadline() time.Duration { return l.deadline }

// Renewed is when the last counted renewal began; meaningful while Open.
func (l *Lease) Renewed() time.Duration { return l.renewed }

// RenewEvery is how often a renewal must start (rule R1) when the configuration says ttl and loopWait: by the shorter
// of that ttl and the record's. The guard's deadline comes of what the last renewal wrote, and a longer ttl is worth
// nothing before a renewal has written it; a shorter one is about to be written.
func (l *Lease) RenewEvery(ttl, loopWait time.Duration) time.Duration {
	if l.open && l.recordMine() {
		ttl = min(ttl, time.Duration(l.record.TTL))
	}
	return RenewEvery(ttl, loopWait)
}

// EpochSince is since when the record carries this epoch, as far as this lease has seen.
func (l *Lease) EpochSince() time.Duration { return l.epochSince }

// Record is the record as last read, and since when this version is known. ok is false when it is absent or
// unreadable; err says why it is unreadable.
func (l *Lease) Record() (r Record, since time.Duration, ok bool, err error) {
	return l.record, l.since, l.item.Version != dcs.Absent && l.recordErr == nil, l.recordErr
}

// Stored is the record as it was last read, also one that is too old to count (R4d); zero when it is absent or
// unreadable.
func (l *Lease) Stored() Record {
	if errors.Is(l.recordErr, errOld) {
		r, _ := ParseRecord(l.item.Value)
		return r
	}
	return l.record
}
