package lease

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Acquire returns the step of rules R4, R5 and R6. One transaction writes the record with the next epoch and this node's
// nonce, and writes the leader key. The previous holder's key is replaced in that transaction, never earlier. fresh
// indicates a new cluster: the initialize key is absent or is this node's claim (R4d).
func (l *Lease) Acquire(now, sent time.Duration, session string, ttl time.Duration, fresh bool) (Step, error) {
	if t := l.CheckAcquire(now, fresh); !t.Allowed {
		return Step{}, fmt.Errorf("%w: %s", ErrMayNotAcquire, t.Why)
	}
	last := max(l.record.Stamp().Epoch, l.newestStamp.Epoch)
	if last == math.MaxUint64 {
		// The epoch must not wrap around.
		return Step{}, fmt.Errorf("%w: epoch %d is the highest possible", ErrMayNotAcquire, uint64(math.MaxUint64))
	}
	r := Record{
		Epoch: last + 1, Holder: l.id.Name, Instance: l.id.Instance, Nonce: l.id.Nonce,
		Counter: 1, TTL: Seconds(min(ttl, MaxTTL)), Session: session, State: StateHeld,
		Members: l.record.Members, Unanimous: l.record.Unanimous, Metadata: l.record.Metadata,
	}
	step := Step{Sent: sent, kind: stepAcquire, record: r, session: session, writesLeaderKey: true}
	return step, step.buildTxn(l.recordItem.Version, l.leaderItem.Version, l.id.Name)
}

// AcquireCheck is the result of evaluating rule R4.
type AcquireCheck struct {
	Allowed bool
	// In is the time until the acquisition is allowed if nothing changes. It is 0 if Allowed is set or waiting is not
	// sufficient.
	In time.Duration
	// NeedVotes indicates that rule R4 is satisfied and only failsafe votes are missing (R13); see Ballot.
	NeedVotes bool
	// SoleCandidate indicates that no other node may acquire this record by waiting: it is paused, and was written under a
	// previous guard of this node.
	SoleCandidate bool
	// Why explains the result.
	Why string
}

// CheckAcquire evaluates whether rule R4 allows an acquisition now. See Acquire for fresh.
func (l *Lease) CheckAcquire(now time.Duration, fresh bool) AcquireCheck {
	fresh = l.isNewCluster(fresh)
	switch {
	case !l.hasObserved:
		return AcquireCheck{Why: "the DCS has not been read yet"}
	case l.epochOpen:
		return AcquireCheck{Why: "this node already holds the lease"}
	case l.reportedStamp.Compare(l.newestStamp) > 0:
		return AcquireCheck{Why: "another member has seen a newer lease record than this node"}
	case l.leaderItem.Version != dcs.Absent && !l.leaderKeyRemovable():
		return AcquireCheck{Why: fmt.Sprintf("%q holds the leader key", l.leaderItem.Value)}
	case l.recordItem.Version == dcs.Absent || l.recordErr != nil:
		if fresh && l.recordItem.Version == dcs.Absent {
			return AcquireCheck{Allowed: true, Why: "the cluster is new"}
		}
		why := "the lease record is missing or unreadable"
		if errors.Is(l.recordErr, errStaleRecord) {
			why = l.recordErr.Error()
		}
		if l.ttls.longest() == 0 {
			return AcquireCheck{Why: why + ", and the ttl is unknown"}
		}
		return l.applyVoteRule(l.checkTTLElapsed(now, l.ttls.longest(), why), fresh)
	case l.record.State == StateReleased:
		return AcquireCheck{Allowed: true, Why: "the lease was released by " + l.record.Holder}
	case l.record.Nonce == l.id.Nonce:
		return AcquireCheck{Allowed: true, Why: "this node was the last lease holder and no longer runs a primary"}
	case l.record.Paused && !l.mayAcquirePaused && !slices.Contains(l.id.PreviousNonces, l.record.Nonce):
		return AcquireCheck{Why: fmt.Sprintf(
			"the lease of %s does not expire because it was last renewed while the cluster was paused; start its "+
				"agent, or, if you are certain that its PostgreSQL is down, run pgregent failover with a candidate",
			l.record.Holder)}
	case l.revokedVersion == l.recordItem.Version && !l.record.Paused:
		return AcquireCheck{Allowed: true, Why: fmt.Sprintf(
			"the lease of %s was revoked by its synchronous standbys", l.record.Holder)}
	default:
		t := l.applyVoteRule(l.checkTTLElapsed(now, time.Duration(l.record.TTL), l.record.Holder+" has not renewed its lease"), fresh)
		t.SoleCandidate = l.record.Paused && !l.mayAcquirePaused
		return t
	}
}

// SetRevoked records whether the holder of the last read record can no longer acknowledge commits, because enough
// synchronous standbys have stopped streaming from it until the record changes (rule R15). If so, the lease may be
// acquired before it expires. The caller must also make the acquisition conditional on the version of the sync key.
func (l *Lease) SetRevoked(on bool) {
	l.revokedVersion = dcs.Absent
	if on {
		l.revokedVersion = l.recordItem.Version
	}
}

// isNewCluster reports whether the cluster is really new. A DCS that has lost all keys also looks new. A process that
// has seen a record knows that its holder may serve until its deadline, or longer on failsafe grants. Another member's
// knowledge of a record is not evidence: its grants and data may be old or from another DCS, and there is no list to
// vote with. An epoch in a surviving guard counts like a record, except as SetRestoredDuringPause describes.
func (l *Lease) isNewCluster(fresh bool) bool {
	return fresh && !l.recordSeen && (!l.resumedEpoch || l.pausedRestore)
}

func (l *Lease) checkTTLElapsed(now, ttl time.Duration, what string) AcquireCheck {
	left := l.versionFirstSeenAt + ttl - now
	if left > 0 {
		return AcquireCheck{In: left, Why: fmt.Sprintf("%s; waited %v of the %v ttl", what,
			(now - l.versionFirstSeenAt).Round(time.Millisecond), ttl)}
	}
	return AcquireCheck{Allowed: true, Why: fmt.Sprintf("%s; waited the full %v ttl", what, ttl)}
}

// leaderKeyRemovable implements rule R5. It reports whether the leader key names the previous holder and is bound to
// the session in that holder's record.
func (l *Lease) leaderKeyRemovable() bool {
	r := l.StoredRecord() // a restore brings back the key together with a stale record
	return r.Epoch != 0 && l.leaderItem.Session != "" && string(l.leaderItem.Value) == r.Holder && l.leaderItem.Session == r.Session
}
