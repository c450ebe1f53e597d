package agent

import (
	"errors"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// writeTracker are the times in which PostgreSQL here takes writes, and those in which it takes none, as whoever sees or
// orders a change tells. They decide nothing: the node remembers them (see diary).
type writeTracker struct {
	known         bool
	writes        bool
	seen          time.Duration // when that was last seen to be so
	unseen        bool
	stopRequested time.Duration     // when the server was told to stop, and has not yet; 0: it was not
	changes       []writeTransition // that nobody has taken yet, oldest first
}

// writeTransition is a change from the one to the other. Nobody sees the very moment: it lies between after and at.
type writeTransition struct {
	writes    bool
	after, at time.Duration
	ordered   bool // the server was told to stop
	unseen    bool // nobody has looked for a while since the last change: it may have changed twice
}

const (
	// stopGrace is how long a server that was told to stop may go on answering. One that still does has not heard it.
	stopGrace = time.Second
	// promptStopTime is how long it may take to end, for the order to count as the end of writes. One that takes longer may
	// not have heard it at once.
	promptStopTime = 3 * time.Second
	// maxObservationGap is how long a server would need to take writes, and to end again, between two looks.
	maxObservationGap = 5 * time.Second
	// maxTransitions is more than happens between two turns of the loop.
	maxTransitions = 20
)

// observed is told what a look has seen that was begun at that time. One that was answered nothing proves nothing:
// sessions may go on.
func (s *writeTracker) observed(begun time.Duration, seen postgres.Status) {
	down := errors.Is(seen.Err, postgres.ErrNotRunning) || errors.Is(seen.Err, postgres.ErrStarting)
	writes := seen.Answered && seen.Role == postgres.RolePrimary
	switch {
	case begun < s.seen || begun == s.seen && s.known || !seen.Answered && !down: // it may be older than what is known
	case !writes:
		s.stopped(begun)
	case s.stopRequested != 0 && begun-s.stopRequested < stopGrace:
	default:
		s.stopRequested = 0
		s.transition(writeTransition{writes: true, at: begun})
	}
}

// stopping is told that the server is told to stop: from then on it takes no writes, if it does stop.
func (s *writeTracker) stopping(now time.Duration) {
	if s.stopRequested == 0 {
		s.stopRequested = now
	}
}

// stopped is told that the server has ended, or is a replica.
func (s *writeTracker) stopped(now time.Duration) {
	c := writeTransition{at: now}
	if s.stopRequested != 0 {
		if c.ordered = true; now-s.stopRequested < promptStopTime { // which takes its time, but nobody can write any more
			c.at = max(s.stopRequested, s.seen)
		} else {
			s.seen = max(s.stopRequested, s.seen)
		}
	}
	s.transition(c)
	s.seen, s.stopRequested = max(s.seen, now), 0
}

// accepting is told that the server has begun to take writes.
func (s *writeTracker) accepting(now time.Duration) {
	s.stopRequested = 0
	s.transition(writeTransition{writes: true, at: now})
}

func (s *writeTracker) transition(c writeTransition) {
	s.unseen = s.unseen || c.at-s.seen > maxObservationGap
	if !s.known || s.writes != c.writes {
		c.after, c.unseen = s.seen, s.unseen && s.known
		s.changes, s.unseen = append(s.changes[max(0, len(s.changes)+1-maxTransitions):], c), false
	}
	s.known, s.writes, s.seen = true, c.writes, c.at
}

// drain returns what has changed since it was last called.
func (s *writeTracker) drain() []writeTransition {
	changes := s.changes
	s.changes = nil
	return changes
}
