package api

import (
	"time"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/core/policy"
)

// LeaseView returns the policy's view of a lease, without the metadata.
func LeaseView(l *lease.Lease, session string, now time.Duration, fresh bool) policy.Lease {
	epoch, open := l.LatestEpoch()
	v := policy.Lease{Open: open, Epoch: epoch, Unreleased: l.NeedsRelease(), Orphan: l.HasOrphanLeaderKey(session)}
	switch l.Status(session) {
	case lease.StatusHeld:
		v.Verdict = policy.OwnershipHeld
	case lease.StatusLost:
		v.Verdict = policy.OwnershipLost
	case lease.StatusForeignLeaderKey:
		v.Verdict = policy.OwnershipLeaderForeign
	}
	if r, since, ok, _ := l.Record(); ok && !r.Void {
		v.Present, v.Holder, v.Held = true, r.Holder, r.State == lease.StateHeld
		v.RecordEpoch = r.Epoch
		v.Restored = r.IsRestored()
		v.Pinned = r.Pinned
		v.TTL, v.VersionAge, v.EpochAge = time.Duration(r.TTL), now-since, now-l.EpochFirstSeenAt()
	}
	t := l.CheckAcquire(now, fresh)
	v.Acquirable, v.AcquirableIn, v.AcquireDetail, v.NeedVotes, v.SoleCandidate = t.Allowed, t.In, t.Why, t.NeedVotes, t.SoleCandidate
	return v
}
