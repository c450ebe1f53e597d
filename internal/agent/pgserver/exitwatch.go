package pgserver

import (
	"context"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/postgres"
)

// While the cluster is steady, every change that polling between two HA cycles could find involves the exit of a
// process: the agent's session, the WAL receiver or a WAL sender. The observer then waits for such an exit instead of
// polling, which costs nothing. The guard reports a manual promotion, and the next HA cycle finds a server that hangs.

// steadyAfter is how long the server must be unchanged before the observer stops polling and waits for a process to
// exit.
const steadyAfter = 10 * time.Second

// exitWatch is the state of the watch on the server's processes.
type exitWatch struct {
	loopIsIdle  bool               // the last HA cycle had nothing to do or to wait for
	steadySince time.Duration      // when polling last resumed, or had a reason to continue
	cancel      context.CancelFunc // ends the watch; nil while the server is polled
}

// IsWatchingForExit reports whether the observer waits for a process to exit instead of polling.
func (s *Server) IsWatchingForExit() bool { return s.watch.cancel != nil }

// SetLoopIdle records whether the last HA cycle found nothing to do or to wait for.
func (s *Server) SetLoopIdle(idle bool) {
	s.watch.loopIsIdle = idle
	if !s.expectsNoNewStandby(s.observer.lastStatus) {
		s.ResumePolling()
	}
}

// ResumePolling ends the watch, if any, and makes the observer poll for at least steadyAfter.
func (s *Server) ResumePolling() {
	s.watch.steadySince = s.Host.Now()
	if cancel := s.watch.cancel; cancel != nil {
		s.watch.cancel = nil
		cancel()
	}
}

// updateExitWatch starts or ends the watch after an observation.
func (s *Server) updateExitWatch(ctx context.Context, previous, seen postgres.Status) {
	if differenceAffectsDecision(previous, seen) || !haveSameProcesses(previous, seen) || !s.expectsNoNewStandby(seen) {
		s.ResumePolling()
		return
	}
	if s.IsWatchingForExit() || !s.postgres.CanAwaitExit() || s.Host.Now()-s.watch.steadySince < steadyAfter {
		return
	}
	watch, cancel := s.Host.WithTimeout(ctx, sched.NoTimeout)
	s.watch.cancel = cancel
	s.Host.Go(func() {
		err := s.postgres.AwaitExit(watch, seen)
		if watch.Err() != nil {
			return
		}
		if err != nil {
			s.Log.Debug("cannot watch PostgreSQL's processes; polling instead", "error", err)
		}
		s.ResumePolling()
	})
}

// expectsNoNewStandby reports whether no replication connection is expected to be opened. Waiting for a process to exit
// would not notice one, so the observer must poll otherwise.
func (s *Server) expectsNoNewStandby(seen postgres.Status) bool {
	switch {
	case !s.watch.loopIsIdle || !seen.Responding:
		return false
	case seen.Role == postgres.RoleReplica:
		return seen.Streaming
	}
	return s.config.SynchronousMode == "" || s.allStandbysStream(seen)
}

// allStandbysStream reports whether every member that could be a synchronous standby streams from the primary, and
// there are enough of them.
func (s *Server) allStandbysStream(seen postgres.Status) bool {
	count := 0
	for _, m := range s.store.Members {
		switch {
		case m.Name == s.Self.Name || m.Tags.NoSync():
		case streamsTo(seen, m.Name):
			count++
		case !m.Tags.NoStream() && s.store.CascadingUpstream(m.Name, m.Tags) == "":
			return false
		}
	}
	return count >= max(s.config.SynchronousNodeCount, 1)
}

// haveSameProcesses reports whether a watch on the processes in a also covers those in b.
func haveSameProcesses(a, b postgres.Status) bool {
	return a.PostmasterStart.Equal(b.PostmasterStart) && a.BackendPID == b.BackendPID && a.ReceiverPID == b.ReceiverPID &&
		slices.EqualFunc(a.Walsenders, b.Walsenders, func(x, y postgres.Walsender) bool {
			return x.PID == y.PID && x.ApplicationName == y.ApplicationName
		})
}
