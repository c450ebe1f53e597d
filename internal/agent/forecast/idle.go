package forecast

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/policy"
)

// idleUntil returns the earliest time at which a member may become the leader, given that none did in the step at the
// time at. It returns end if nothing can change any more, and at if it cannot tell.
func (w *simulation) idleUntil(at, end time.Duration) time.Duration {
	changes := []time.Duration{end, revocationTime, w.policyConfig.Dynamic.TTL} // Keys expire after a ttl.
	for _, s := range w.survivors {
		l := s.lastLease
		mayAcquire := l.Acquirable || l.NeedVotes
		if !l.Present || l.Open || mayAcquire && !s.staysIneligible() {
			return at
		}
		changes = append(changes, at+l.AcquirableIn, s.grantRemaining(0))
	}
	return slices.Min(append(slices.DeleteFunc(changes, func(t time.Duration) bool { return t <= at }), end))
}

// staysIneligible reports whether the member is ineligible for a reason that waiting does not remove. That is uncertain
// until the lease has expired, after a release, and for a member that defers to healthier ones for a limited time.
func (s *simMember) staysIneligible() bool {
	expired := s.lastLease.Held && s.lastLease.VersionAge >= s.lastLease.TTL
	defers := s.Status.Pgregent != nil && s.Status.Pgregent.LastResort
	return s.lastDecision.Reason == policy.ReasonNotEligible && expired && !defers
}
