package agent

import (
	"errors"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// spells are the times in which PostgreSQL here takes writes, and those in which it takes none, as whoever sees or
// orders a change tells. They decide nothing: the node remembers them (see diary).
type spells struct {
	known   bool
	writes  bool
	seen    time.Duration // when that was last seen to be so
	unseen  bool
	told    time.Duration // when the server was told to stop, and has not yet; 0: it was not
	changes []turning     // that nobody has taken yet, oldest first
}

// turning is a change from the one to the other. Nobody sees the very moment: it lies between after and at.
type turning struct {
	writes    bool
	after, at time.Duration
	ordered   bool // the server was told to stop
	unseen    bool // nobody has looked for a while since the last change: it may have changed twice
}

const (
	// stopTaken is how long a server that was told to stop may go on answering. One that still does has not heard it.
	stopTaken = time.Second
	// stopSoon is how long it may take to end, for the order to count as the end of writes. One that takes longer may
	// not have heard it at once.
	stopSoon = 3 * time.Second
	// unseenLimit is how long a server would need to take writes, and to end again, between two looks.
	unseenLimit = 5 * time.Second
	// changesKept is more than happens between two turns of the loop.
	changesKept = 20
)

// looked is told what a look has seen that was begun at that time. One that was answered nothing proves nothing:
// sessions may go on.
func (s *spells) looked(begun time.Duration, seen postgres.Status) {
	down := errors.Is(seen.Err, postgres.ErrNotRunning) || errors.Is(seen.Err, postgres.ErrStarting)
	writes := seen.Answered && seen.Role == postgres.RolePrimary
	switch {
	case begun < s.seen || begun == s.seen && s.known || !seen.Answered && !down: // it may be older than what is known
	case !writes:
		s.over(begun)
	case s.told != 0 && begun-s.told < stopTaken:
	default:
		s.told = 0
		s.turn(turning{writes: true, at: begun})
	}
}

// stops is told that the server is told to stop: from then on it takes no writes, if it does stop.
func (s *spells) stops(now time.Duration) {
	if s.told == 0 {
		s.told = now
	}
}

// over is told that the server has ended, or is a replica.
func (s *spells) over(now time.Duration) {
	c := turning{at: now}
	if s.told != 0 {
		if c.ordered = true; now-s.told < stopSoon { // which takes its time, but nobody can write any more
			c.at = max(s.told, s.seen)
		} else {
			s.seen = max(s.told, s.seen)
		}
	}
	s.turn(c)
	s.seen, s.told = max(s.seen, now), 0
}

// accepts is told that the server has begun to take writes.
func (s *spells) accepts(now time.Duration) {
	s.told = 0
	s.turn(turning{writes: true, at: now})
}

func (s *spells) turn(c turning) {
	s.unseen = s.unseen || c.at-s.seen > unseenLimit
	if !s.known || s.writes != c.writes {
		c.after, c.unseen = s.seen, s.unseen && s.known
		s.changes, s.unseen = append(s.changes[max(0, len(s.changes)+1-changesKept):], c), false
	}
	s.known, s.writes, s.seen = true, c.writes, c.at
}

// take returns what has changed since it was last called.
func (s *spells) take() []turning {
	changes := s.changes
	s.changes = nil
	return changes
}
