package lease

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/format/versioned"
)

// Acquire returns the step that acquires the lease (rules R4 to R6). One transaction writes the record with the next epoch
// and this node's nonce, and writes the leader key. If the previous holder's key were deleted earlier, a Patroni member
// could take it while that holder renews once more. fresh indicates a new cluster: the initialize key is absent or is this
// node's claim.
func (l *Lease) Acquire(now, sent time.Duration, session string, ttl time.Duration, fresh bool) (Step, error) {
	if t := l.CheckAcquire(now, fresh); !t.Allowed {
		return Step{}, fmt.Errorf("%w: %s", ErrMayNotAcquire, t.Why)
	}
	last := l.highestEpoch()
	if last == math.MaxUint64 {
		// The epoch must not wrap around.
		return Step{}, fmt.Errorf("%w: epoch %d is the highest possible", ErrMayNotAcquire, uint64(math.MaxUint64))
	}
	r := Record{
		Epoch: last + 1, Holder: l.id.Name, Nonce: l.id.Nonce,
		Counter: 1, TTL: Seconds(min(ttl, MaxTTL)), Session: session, State: StateHeld, Pinned: true,
		Members: l.record.Members, HasPatroni: l.record.HasPatroni, Metadata: l.record.Metadata,
		Incarnations: l.record.Incarnations, RestoredAt: l.record.RestoredAt,
	}
	if l.record.Epoch == 0 {
		r.Incarnations = l.predecessor.Incarnations
	}
	if len(l.record.Incarnations) == 0 || l.evidence == EvidenceNone {
		r = r.WithNewIncarnation()
	}
	step := Step{Sent: sent, kind: stepAcquire, record: r, session: session, writesLeaderKey: true}
	return step, step.buildTxn(l.recordItem.Version, l.leaderItem.Version, l.id.Name)
}

// highestEpoch returns the highest epoch that this member knows to have been used.
func (l *Lease) highestEpoch() uint64 {
	return max(cmp.Or(l.record.Epoch, l.erasedEpoch), l.epoch, l.predecessor.Stamp.Epoch)
}

// NewestRecordEvidence is what a process knows about whether the DCS has the newest lease record (rule R17).
type NewestRecordEvidence int

// NewestRecordEvidence values.
const (
	// EvidenceObserved means that the process has seen a member write the record.
	EvidenceObserved NewestRecordEvidence = iota
	// EvidenceUnanimous means that every member has read the record, and none has an open epoch or an active grant. No
	// holder can be running, so no failsafe votes are needed.
	EvidenceUnanimous
	// EvidenceNone means that the record may come from a backup. Its epoch may then have been used already, so an
	// acquisition marks the record as a new line of history (see Revision).
	EvidenceNone
)

// SetRecordEvidence records what shows that the last observed record is the newest, and not left from a restore of the
// DCS.
func (l *Lease) SetRecordEvidence(e NewestRecordEvidence) { l.evidence = e }

// AcquireCheck says whether the lease is available to this node.
type AcquireCheck struct {
	Allowed bool
	// In is the time until the acquisition is allowed if nothing changes. It is 0 if Allowed is set or waiting is not
	// sufficient.
	In time.Duration
	// NeedVotes indicates that the lease has expired and only failsafe votes are missing; see Ballot.
	NeedVotes bool
	// SoleCandidate indicates that no other node may acquire this record by waiting: it is paused, and was written under a
	// previous guard of this node.
	SoleCandidate bool
	// Why explains the result.
	Why string
}

// CheckAcquire evaluates whether the previous holder has certainly stopped acknowledging commits, so that the lease may be
// acquired now (rule R4). See Acquire for fresh.
func (l *Lease) CheckAcquire(now time.Duration, fresh bool) AcquireCheck {
	switch {
	case !l.hasObserved:
		return AcquireCheck{Why: "the DCS has not been read yet"}
	case l.epochOpen:
		return AcquireCheck{Why: "this node already holds the lease"}
	case errors.Is(l.recordErr, versioned.ErrUnsupported):
		// No waiting time is known to be enough: the record may have a longer ttl, be paused, or require votes.
		return AcquireCheck{Why: l.recordErr.Error()}
	case l.leaderItem.Version != dcs.Absent && !l.leaderKeyRemovable():
		// A Patroni leader writes only this key, so nothing in the record can show that it has stopped (rule R5).
		return AcquireCheck{Why: fmt.Sprintf("%q holds the leader key", l.leaderItem.Value)}
	case l.recordItem.Version == dcs.Absent || l.recordErr != nil:
		// The holder of a deleted or damaged record keeps running until its deadline (rule R4d).
		if fresh && l.recordItem.Version == dcs.Absent {
			return AcquireCheck{Allowed: true, Why: "the cluster is new"}
		}
		why := "the lease record is missing or unreadable"
		if l.configuredTTL == 0 {
			return AcquireCheck{Why: why + ", and the ttl is unknown"}
		}
		return l.addVoteRequirement(l.checkTTLElapsed(now, l.configuredTTL, why), fresh)
	case l.record.State == StateReleased:
		// A release follows the end of the holder's primary (rule R8), so neither a pause nor a grant matters.
		return AcquireCheck{Allowed: true, Why: "the lease was released by " + l.record.Holder}
	case l.record.Nonce == l.id.Nonce:
		// The record belongs to this node's own guard, which has closed the epoch and so runs no primary (rule R4c).
		return AcquireCheck{Allowed: true, Why: "this node was the last lease holder and no longer runs a primary"}
	case l.record.Paused && !l.mayAcquirePaused && !slices.Contains(l.id.PreviousNonces, l.record.Nonce):
		// The holder's guard may have no deadline, so the wait below would prove nothing.
		return AcquireCheck{Why: fmt.Sprintf(
			"the lease of %s does not expire because it was last renewed while the cluster was paused; start its "+
				"agent, or, if you are certain that its PostgreSQL is down, run pgregent failover with a candidate",
			l.record.Holder)}
	case l.revokedVersion == l.recordItem.Version && !l.record.Paused && !l.record.Pinned:
		// The holder may be running, but it cannot acknowledge commits. Neither its deadline nor its grants matter (rule R15).
		return AcquireCheck{Allowed: true, Why: fmt.Sprintf(
			"the lease of %s was revoked by its synchronous standbys", l.record.Holder)}
	default:
		t := l.addVoteRequirement(l.checkTTLElapsed(now, time.Duration(l.record.TTL), l.record.Holder+" has not renewed its lease"), fresh)
		t.SoleCandidate = l.record.Paused && !l.mayAcquirePaused
		return t
	}
}

// SetHolderRevoked records whether the holder of the last read record can no longer acknowledge commits, because enough
// synchronous standbys have stopped streaming from it until the record changes (rule R15). If so, the lease may be
// acquired before it expires. The caller must also make the acquisition conditional on the version of the sync key.
func (l *Lease) SetHolderRevoked(on bool) {
	l.revokedVersion = dcs.Absent
	if on {
		l.revokedVersion = l.recordItem.Version
	}
}

func (l *Lease) checkTTLElapsed(now, ttl time.Duration, what string) AcquireCheck {
	left := l.versionFirstSeenAt + ttl - now
	if left > 0 {
		return AcquireCheck{In: left, Why: fmt.Sprintf("%s; waited %v of the %v ttl", what,
			(now - l.versionFirstSeenAt).Round(time.Millisecond), ttl)}
	}
	return AcquireCheck{Allowed: true, Why: fmt.Sprintf("%s; waited the full %v ttl", what, ttl)}
}

// leaderKeyRemovable reports whether the leader key names the previous holder and is bound to the session in that holder's
// record. A key that only has the same name may belong to a Patroni member that has replaced that holder, and removing it
// would create a second primary (rule R5).
func (l *Lease) leaderKeyRemovable() bool {
	hasHolderSession := l.leaderItem.Session != "" && l.leaderItem.Session == l.record.Session
	return l.record.Epoch != 0 && string(l.leaderItem.Value) == l.record.Holder && hasHolderSession
}
