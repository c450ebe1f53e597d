package lease

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Take returns the step of rules R4, R5 and R6: the record goes to the next epoch under our nonce, and `leader` to us,
// in one transaction; the key of the replaced holder goes with the same transaction, never before. fresh says that the
// cluster is new: `initialize` is absent or our own claim (R4d).
func (l *Lease) Take(now, sent time.Duration, session string, ttl time.Duration, fresh bool) (Step, error) {
	if t := l.Takeable(now, fresh); !t.Allowed {
		return Step{}, fmt.Errorf("%w: %s", ErrMayNotTake, t.Why)
	}
	last := max(l.record.Stamp().Epoch, l.newest.Epoch)
	if last == math.MaxUint64 {
		// rather than begin again below it
		return Step{}, fmt.Errorf("%w: there is no later epoch than %d", ErrMayNotTake, uint64(math.MaxUint64))
	}
	r := Record{
		Epoch: last + 1, Holder: l.id.Name, Instance: l.id.Instance, Nonce: l.id.Nonce,
		Counter: 1, TTL: Seconds(min(ttl, MaxTTL)), Session: session, State: Held,
		Members: l.record.Members, Unanimous: l.record.Unanimous, Note: l.record.Note,
	}
	step := Step{Sent: sent, kind: stepTake, record: r, session: session, putLeader: true}
	return step, step.fill(l.item.Version, l.leader.Version, l.id.Name)
}

// Takeable is the judgement of rule R4.
type Takeable struct {
	Allowed bool
	// In is how long until it will be allowed if nothing changes; 0 when waiting alone will not help, or Allowed.
	In time.Duration
	// NeedVotes reports whether rule R4 allows it and only votes of the failsafe list are missing (R13); see Ballot.
	NeedVotes bool
	// Alone reports whether no other node may wait this record out: its guard was one of this node's, and held no
	// deadline.
	Alone bool
	// Why is the rule's reason, in words.
	Why string
}

// Takeable says whether rule R4 allows a take now. fresh: see Take.
func (l *Lease) Takeable(now time.Duration, fresh bool) Takeable {
	fresh = l.isNew(fresh)
	switch {
	case !l.read:
		return Takeable{Why: "the store was not read yet"}
	case l.open:
		return Takeable{Why: "this node's own epoch is open"}
	case l.heard.Compare(l.newest) > 0:
		return Takeable{Why: "another member knows of a newer lease record than the one that was read last"}
	case l.leader.Version != dcs.Absent && !l.leaderRemovable():
		return Takeable{Why: fmt.Sprintf("the key leader is held by %q", l.leader.Value)}
	case l.item.Version == dcs.Absent || l.recordErr != nil:
		if fresh && l.item.Version == dcs.Absent {
			return Takeable{Allowed: true, Why: "the cluster is new"}
		}
		why := "the lease record is absent or unreadable"
		if errors.Is(l.recordErr, errOld) {
			why = l.recordErr.Error()
		}
		if l.ttls.longest() == 0 {
			return Takeable{Why: why + ", and no ttl is known to wait for"}
		}
		return l.withVotes(l.waited(now, l.ttls.longest(), why), fresh)
	case l.record.State == Released:
		return Takeable{Allowed: true, Why: "released with proof " + l.record.Proof}
	case l.record.Nonce == l.id.Nonce:
		return Takeable{Allowed: true, Why: "held under this node's own guard, whose epoch is closed"}
	case l.record.Endless && !l.takeEndless && !slices.Contains(l.id.Earlier, l.record.Nonce):
		return Takeable{Why: fmt.Sprintf(
			"held by %q, whose guard holds no deadline since a pause: waiting proves nothing; start its agent again, or, if you know that what it ran is gone, name a member in a failover request", l.record.Holder)}
	case l.revoked == l.item.Version && !l.record.Endless:
		return Takeable{Allowed: true, Why: fmt.Sprintf(
			"held by %q, which acknowledges nothing any more", l.record.Holder)}
	default:
		t := l.withVotes(l.waited(now, time.Duration(l.record.TTL), fmt.Sprintf("held by %q", l.record.Holder)), fresh)
		t.Alone = l.record.Endless && !l.takeEndless
		return t
	}
}

// Revoke says whether the holder of the record last read acknowledges no commit any more, because so many of those that
// its commits wait for receive nothing from it while the record is as it is (rule R15). Then its deadline is not waited
// for. The caller adds to the take the condition that the key which names them has not changed either.
func (l *Lease) Revoke(on bool) {
	l.revoked = dcs.Absent
	if on {
		l.revoked = l.item.Version
	}
}

// isNew doubts that the cluster is new. A store that lost all its keys looks like one, too; who has seen a record knows
// better: its holder may serve to the end of its deadline, or longer by the promises of others. That somebody knows of
// one is no reason for doubt: what a member has promised, and its data, may be from long ago or from another store, and
// nobody has a list to vote by.
func (l *Lease) isNew(fresh bool) bool { return fresh && !l.seen }

func (l *Lease) waited(now, ttl time.Duration, what string) Takeable {
	left := l.since + ttl - now
	if left > 0 {
		return Takeable{In: left, Why: fmt.Sprintf("%s, unchanged for %v of %v", what,
			(now - l.since).Round(time.Millisecond), ttl)}
	}
	return Takeable{Allowed: true, Why: fmt.Sprintf("%s, unchanged for %v", what, ttl)}
}

// leaderRemovable is rule R5: the key is the replaced holder's, and hangs on the very session that its record names.
func (l *Lease) leaderRemovable() bool {
	r := l.Stored() // the key has come back with an old one
	return r.Epoch != 0 && l.leader.Session != "" && string(l.leader.Value) == r.Holder && l.leader.Session == r.Session
}
