package journal

import (
	"errors"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// WriteTracker records when the local PostgreSQL starts and stops accepting writes, from observations and from the
// agent's own commands. It feeds the event log and affects no decision.
type WriteTracker struct {
	stateKnown         bool
	acceptsWrites      bool
	confirmedAt        time.Duration     // when acceptsWrites was last confirmed
	isDown             bool              // that confirmation found no server, as opposed to one that rejects writes
	stopRequestedAt    time.Duration     // time of a pending stop request, or 0
	exitedAt           time.Duration     // when the guard last reported an exit
	isStopDelayed      bool              // the server has responded after a stop request, which may still reach it
	watchedUntil       time.Duration     // until when a watch on the processes replaces polling; 0 if there is none
	pendingTransitions []writeTransition // not yet drained, oldest first
}

// writeTransition is a change between accepting and not accepting writes. It happened at some point between earliestAt
// and latestAt.
type writeTransition struct {
	acceptsWrites        bool
	earliestAt, latestAt time.Duration
	stopWasRequested     bool // the server was asked to stop
	stopWasDelayed       bool // it was asked to stop, but went on accepting writes for a while
	exitedCleanly        bool // the postmaster exited with status 0, as it does after a shutdown request
}

const (
	// stopResponseGrace is how long a server may still respond after a stop request. If it responds later, it has not
	// received the request.
	stopResponseGrace = time.Second
	// promptStopTime is how soon a server must exit for the stop request to count as the end of writes. A slower one
	// may have received the request late.
	promptStopTime = 2 * time.Second
	// watchLatency is how long a watch may take to report the exit of a process.
	watchLatency = 50 * time.Millisecond
	// maxTransitions is more than can happen between two HA cycles.
	maxTransitions = 20
)

// RecordObservation records an observation that lasted from begun until now. One without a response proves nothing, because
// existing sessions may continue.
func (s *WriteTracker) RecordObservation(begun, now time.Duration, seen postgres.Status) {
	isDown := errors.Is(seen.Err, postgres.ErrNotRunning)
	isKnown := seen.Responding || isDown || errors.Is(seen.Err, postgres.ErrStarting)
	writes := seen.Responding && seen.Role == postgres.RolePrimary
	switch {
	// Ignore an observation that is older than the known state, or that shows neither a response nor a stopped server.
	case begun < s.confirmedAt || begun == s.confirmedAt && s.stateKnown || !isKnown:
	case !writes && s.acceptsWrites: // The agent may have stalled during the observation, so only its end is an upper bound.
		s.recordWritesStopped(now, isDown)
	case !writes:
		s.recordWritesStopped(begun, isDown)
	case s.stopRequestedAt != 0 && begun-s.stopRequestedAt < stopResponseGrace:
	default:
		s.RecordWritesStarted(begun, now)
		s.confirmedAt = begun
	}
}

// BeginExitWatch records that the server is not polled, because the exit of its processes is reported immediately. The
// last observation stays valid until EndExitWatch. If EndExitWatch is called later than until, the agent was stalled,
// and the watch does not prove that the server kept running.
func (s *WriteTracker) BeginExitWatch(until time.Duration) { s.watchedUntil = until + watchLatency }

// EndExitWatch records that polling resumes. It does nothing without a preceding BeginExitWatch.
func (s *WriteTracker) EndExitWatch(now time.Duration) {
	if s.stateKnown && now <= s.watchedUntil && s.stopRequestedAt == 0 {
		s.confirmedAt = max(s.confirmedAt, now-watchLatency)
	}
	s.watchedUntil = 0
}

// RecordStopRequest records a stop request. If the server does stop, writes ended at this time.
func (s *WriteTracker) RecordStopRequest(now time.Duration) {
	s.EndExitWatch(now)
	if s.stopRequestedAt == 0 {
		s.stopRequestedAt = now
	}
}

// RecordExit records that the server has exited.
func (s *WriteTracker) RecordExit(now time.Duration) {
	s.exitedAt = now
	s.recordWritesStopped(now, true)
}

// RecordPrimaryStarted is RecordWritesStarted for a server that was started at begun. If that server has exited since, the one that
// responds may be a standby that someone else has started, so only an observation can tell.
func (s *WriteTracker) RecordPrimaryStarted(begun, now time.Duration) {
	if s.exitedAt <= begun {
		s.RecordWritesStarted(begun, now)
	}
}

func (s *WriteTracker) recordWritesStopped(now time.Duration, isDown bool) {
	s.EndExitWatch(now)
	s.isDown = isDown
	c := writeTransition{latestAt: now, stopWasDelayed: s.isStopDelayed}
	s.isStopDelayed = false
	if s.stopRequestedAt != 0 {
		// The shutdown takes time, but writes ended with the request.
		if c.stopWasRequested = true; now-s.stopRequestedAt < promptStopTime {
			c.latestAt = max(s.stopRequestedAt, s.confirmedAt)
		}
	}
	s.addTransition(c)
	s.confirmedAt, s.stopRequestedAt = max(s.confirmedAt, now), 0
}

// RecordCleanExit records that the postmaster has exited with status 0. Call it after RecordExit.
func (s *WriteTracker) RecordCleanExit() {
	if n := len(s.pendingTransitions); n > 0 {
		s.pendingTransitions[n-1].exitedCleanly = true
	}
}

// RecordWritesStarted records that a start, a promotion or an observation that lasted from begun until now has found that the
// server accepts writes.
func (s *WriteTracker) RecordWritesStarted(begun, now time.Duration) {
	// An agent that was stalled can learn of the exit of a server before it learns that its promotion had succeeded. The exit
	// is then no lower bound for the start of writes.
	if s.isDown {
		s.confirmedAt = min(s.confirmedAt, begun)
	}
	s.isStopDelayed = s.acceptsWrites && (s.isStopDelayed || s.stopRequestedAt != 0)
	s.stopRequestedAt, s.isDown = 0, false
	s.addTransition(writeTransition{acceptsWrites: true, latestAt: now})
}

func (s *WriteTracker) addTransition(c writeTransition) {
	if !s.stateKnown || s.acceptsWrites != c.acceptsWrites {
		c.earliestAt = s.confirmedAt
		s.pendingTransitions = append(s.pendingTransitions[max(0, len(s.pendingTransitions)+1-maxTransitions):], c)
	}
	s.stateKnown, s.acceptsWrites, s.confirmedAt = true, c.acceptsWrites, c.latestAt
}

// drainTransitions returns the transitions since the last call.
func (s *WriteTracker) drainTransitions() []writeTransition {
	changes := s.pendingTransitions
	s.pendingTransitions = nil
	return changes
}
