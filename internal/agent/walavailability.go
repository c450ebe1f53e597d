package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// Timing for a replica that receives no WAL although the leader has more.
const (
	walCheckDelay      = 3 * time.Second // before checking whether the leader still has the WAL
	walArchiveWait     = 5 * time.Minute // with a restore_command, as the archive may be slow or down
	walCheckMinBackoff = 5 * time.Second // between checks; doubles each time
	walCheckMaxBackoff = 5 * time.Minute
	recloneMinBackoff  = 2 * time.Minute // between automatic clones; doubles each time
	recloneMaxBackoff  = 4 * time.Hour
)

// walAvailability detects that the WAL a replica needs has been removed. Its WAL receiver then reconnects in a loop and
// mostly appears to be streaming, so the only reliable sign is that its position does not advance.
type walAvailability struct {
	*base
	walGap
	copied time.Duration // when the data was last cloned
}

// walGap is a WAL position at which the replica is stuck.
type walGap struct {
	from   string // the leader that is checked
	at     wal.Position
	since  time.Duration // when the replica reached at
	asking bool
	next   time.Duration // time of the next check
	pause  time.Duration
	misses int // consecutive checks that found the WAL removed

	Missing string // describes the removed WAL; empty if none is known
	NoCopy  string // why the replica cannot be cloned again; empty if it can

	// An automatic clone replaces the data that the previous one preserved, so the next one waits until notBefore.
	notBefore, between time.Duration

	// nudged is the time of the last reload that only made the WAL receiver retry, and nudges is the backoff.
	nudged, nudges time.Duration
}

// reconcile checks whether the leader still has the WAL that this replica needs, if the replica is behind and has not
// advanced for a while. A standby leader checks the remote cluster, whose WAL ends at outside.
func (s *walAvailability) reconcile(ctx context.Context, outside wal.LSN) {
	seen, now, leader, end := s.server.Status, s.host.Now(), s.store.Leader.Name, s.store.Status.Optime
	if now-s.copied > cloneProblemRetention {
		s.problems.clear(problem.CloneFallback)
	}
	if leader == s.cfg.Name && s.config.Remote.Host != "" {
		leader, end = cluster.RemotePrimary, outside
	}
	if !seen.Responding && leader == s.from {
		return // Keep the result while the server is stopped for a clone.
	}
	at := seen.Position()
	if seen.Role != postgres.RoleReplica || leader == "" || leader == s.cfg.Name || leader != s.from || at != s.at ||
		end <= at.LSN {
		s.walGap = walGap{from: leader, at: at, since: now, asking: s.asking, notBefore: s.notBefore, between: s.between}
		s.problems.clear(problem.WALRemoved)
		return
	}
	if now-s.since < walCheckDelay || now < s.next || s.asking || s.cfg.Tags.NoStream() {
		return
	}
	sources := make([]postgres.Source, 0, 2)
	for _, name := range []string{leader, s.server.upstream()} { // With replicatefrom, either may have the WAL.
		if src, err := s.config.source(name); err == nil && (len(sources) == 0 || name != leader) {
			sources = append(sources, src)
		}
	}
	if len(sources) == 0 {
		return
	}
	s.asking = true
	archive := seen.RestoreCommand
	s.host.Go(func() {
		call, cancel := s.host.Within(ctx, 2*probeTimeout)
		defer cancel()
		gone, noCopy := s.ask(call, sources, at)
		s.post(func() { s.handleResult(leader, at, archive, gone, noCopy) })
	})
}

// ask reports whether all sources have removed the WAL and, if so, what would prevent a clone from the first one.
func (s *walAvailability) ask(ctx context.Context, sources []postgres.Source, at wal.Position) (gone bool, noCopy error) {
	for _, src := range sources {
		if err := s.postgres.CheckWAL(ctx, src, at); !errors.Is(err, postgres.ErrWALRemoved) {
			return false, nil
		}
	}
	return true, s.postgres.CheckClone(ctx, sources[0])
}

// handleResult processes the result of a check. It takes two misses, because the replica may just have restored the WAL
// from the archive.
func (s *walAvailability) handleResult(leader string, at wal.Position, archive, gone bool, noCopy error) {
	now := s.host.Now()
	s.asking = false
	if s.from != leader || s.at != at {
		return
	}
	s.pause = min(max(2*s.pause, walCheckMinBackoff), walCheckMaxBackoff)
	s.next = now + s.pause
	if !gone {
		s.misses, s.Missing, s.NoCopy = 0, "", ""
		s.problems.clear(problem.WALRemoved)
		return
	}
	s.misses++
	if s.misses < 2 {
		return
	}
	missing := fmt.Sprintf("the WAL that this replica needs next (%s on timeline %d) has been removed from %s", at.LSN,
		at.Timeline, leader)
	if archive {
		missing += " and has not been restored from the archive"
	}
	cause := missing
	remedy := "pgregent reinitializes the replica automatically; while the cluster is paused, run `pgregent reinit`"
	if noCopy != nil {
		cause += ", and the replica cannot be reinitialized: " + noCopy.Error()
		remedy = "correct what prevents the clone, or make the missing WAL available to restore_command"
	}
	s.problems.set(problem.WALRemoved, cause, remedy)
	if archive && now-s.since < walArchiveWait || now < s.notBefore {
		return
	}
	s.Missing, s.NoCopy = missing, ""
	if noCopy != nil {
		s.NoCopy = noCopy.Error()
	}
}

// recloned resets the state after a clone.
func (s *walAvailability) recloned() {
	s.copied = s.host.Now()
	now, after := s.host.Now(), walGap{asking: s.asking, notBefore: s.notBefore, between: s.between}
	if s.Missing != "" {
		if now > s.notBefore+recloneMaxBackoff {
			after.between = 0
		}
		after.between = min(max(2*after.between, recloneMinBackoff), recloneMaxBackoff)
		after.notBefore = now + after.between
	}
	s.walGap = after
}

// nudge reports whether a correctly configured WAL receiver should be made to retry now. It backs off exponentially,
// because each attempt costs the leader a session and both servers a log line.
func (s *walAvailability) nudge() bool {
	now := s.host.Now()
	if now-s.nudged < s.nudges {
		return false
	}
	s.nudged, s.nudges = now, min(max(2*s.nudges, time.Second), time.Minute)
	return true
}

// replicationState returns the replication_state to publish.
func (s *walAvailability) replicationState() string {
	switch {
	case s.server.Streaming && s.misses < 2:
		return cluster.ReplicationStreaming
	case s.server.RestoreCommand:
		return cluster.ReplicationFromArchive
	}
	return ""
}
