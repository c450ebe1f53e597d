package journal

import (
	"errors"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// WriteTracker records when the local PostgreSQL starts and stops accepting writes, from observations and from the
// agent's own commands. It feeds the event log and affects no decision.
type WriteTracker struct {
	known         bool
	writes        bool
	seen          time.Duration // when writes was last confirmed
	unseen        bool
	stopRequested time.Duration     // time of a pending stop request, or 0
	changes       []writeTransition // not yet drained, oldest first
}

// writeTransition is a change between accepting and not accepting writes. It happened at some point between after and
// at.
type writeTransition struct {
	writes    bool
	after, at time.Duration
	ordered   bool // the server was asked to stop
	unseen    bool // a gap in the observations may hide further transitions
}

const (
	// stopGrace is how long a server may still respond after a stop request. If it responds later, it has not received
	// the request.
	stopGrace = time.Second
	// promptStopTime is how soon a server must exit for the stop request to count as the end of writes. A slower one
	// may have received the request late.
	promptStopTime = 3 * time.Second
	// maxObservationGap is the gap between two observations in which a server could start to accept writes and exit
	// again.
	maxObservationGap = 5 * time.Second
	// maxTransitions is more than can happen between two HA cycles.
	maxTransitions = 20
)

// Observed records an observation that started at begun. One without a response proves nothing, because existing
// sessions may continue.
func (s *WriteTracker) Observed(begun time.Duration, seen postgres.Status) {
	down := errors.Is(seen.Err, postgres.ErrNotRunning) || errors.Is(seen.Err, postgres.ErrStarting)
	writes := seen.Responding && seen.Role == postgres.RolePrimary
	switch {
	// It may be older than the known state.
	case begun < s.seen || begun == s.seen && s.known || !seen.Responding && !down:
	case !writes:
		s.Stopped(begun)
	case s.stopRequested != 0 && begun-s.stopRequested < stopGrace:
	default:
		s.stopRequested = 0
		s.transition(writeTransition{writes: true, at: begun})
	}
}

// Stopping records a stop request. If the server does stop, writes ended at this time.
func (s *WriteTracker) Stopping(now time.Duration) {
	if s.stopRequested == 0 {
		s.stopRequested = now
	}
}

// Stopped records that the server has exited or is a replica.
func (s *WriteTracker) Stopped(now time.Duration) {
	c := writeTransition{at: now}
	if s.stopRequested != 0 {
		// The shutdown takes time, but writes ended with the request.
		if c.ordered = true; now-s.stopRequested < promptStopTime {
			c.at = max(s.stopRequested, s.seen)
		} else {
			s.seen = max(s.stopRequested, s.seen)
		}
	}
	s.transition(c)
	s.seen, s.stopRequested = max(s.seen, now), 0
}

// Accepting records that the server has started to accept writes.
func (s *WriteTracker) Accepting(now time.Duration) {
	s.stopRequested = 0
	s.transition(writeTransition{writes: true, at: now})
}

func (s *WriteTracker) transition(c writeTransition) {
	s.unseen = s.unseen || c.at-s.seen > maxObservationGap
	if !s.known || s.writes != c.writes {
		c.after, c.unseen = s.seen, s.unseen && s.known
		s.changes, s.unseen = append(s.changes[max(0, len(s.changes)+1-maxTransitions):], c), false
	}
	s.known, s.writes, s.seen = true, c.writes, c.at
}

// drain returns the transitions since the last call.
func (s *WriteTracker) drain() []writeTransition {
	changes := s.changes
	s.changes = nil
	return changes
}
