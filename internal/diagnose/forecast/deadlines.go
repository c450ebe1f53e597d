package forecast

import "time"

// nextExpiry returns the first time after at when a lease, a key or a grant expires, or end if that is earlier.
func (w *simulation) nextExpiry(at, end time.Duration) time.Duration {
	deadlines := []time.Duration{w.revocationTime(), w.policyConfig.Dynamic.TTL} // Keys expire after a ttl.
	for _, s := range w.survivors {
		deadlines = append(deadlines, at+s.lastLease.AcquirableIn, s.grantRemaining(0))
	}
	for _, deadline := range deadlines {
		if deadline > at {
			end = min(end, deadline)
		}
	}
	return end
}

// mayAcquireBeforeNextExpiry reports whether the member might acquire the lease before the next lease, key or grant expires.
// If no member might, the simulation skips ahead to that time.
func (s *simMember) mayAcquireBeforeNextExpiry() bool {
	l := s.lastLease
	heldByOther := l.Present && !l.Open
	mayAcquire := l.Acquirable || l.NeedVotes
	return !heldByOther || mayAcquire
}
