package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

const (
	// unblockFor and unblockInterval limit the polling on a standby whose replay is behind for another reason than a
	// recovery conflict.
	unblockFor      = 500 * time.Millisecond
	unblockInterval = time.Second
	// replayStalledAfter is how long replay must stay at one position before that is reported.
	replayStalledAfter = 10 * time.Second
)

// replayWatch is the state of unblockStreaming and reportPausedReplay.
type replayWatch struct {
	position    wal.LSN       // of replay, while the standby is disconnected; otherwise 0
	since       time.Duration // when replay reached position
	nextUnblock time.Duration // earliest time of the next call of UnblockReplay
	paused      bool          // replay was paused in the previous HA cycle
	pausedSince time.Duration
}

// reportPausedReplay reports a standby whose replay stays paused. It keeps streaming, so it looks healthy otherwise.
// PostgreSQL's own pauses, for a parameter that is too low or at a recovery target, are reported elsewhere.
func (n *Node) reportPausedReplay() {
	s := &n.server
	now := n.host.Now()
	paused := s.Responding && s.ReplayPaused && s.Streaming && s.InsufficientParameter == "" && !s.Control.Restore.Prepared
	if !s.replay.paused {
		s.replay.pausedSince = now
	}
	s.replay.paused = paused
	cause := ""
	if paused && now-s.replay.pausedSince >= replayStalledAfter {
		cause = "WAL replay is paused, so queries return stale data and a switchover to this member is refused"
	}
	n.problems.set(problem.ReplayPaused, cause, "run SELECT pg_wal_replay_resume() on this member")
}

// unblockStreaming reports a standby that does not stream because its replay is blocked. If commits may be waiting for
// the standby, it terminates the blocking queries.
//
// The startup process starts a WAL receiver only after it has replayed all local WAL. After a failover or a restart of
// the primary, a standby with blocked replay therefore does not reconnect.
func (n *Node) unblockStreaming(ctx context.Context) {
	s := &n.server
	now := n.host.Now()
	disconnected := s.Responding && s.Role == postgres.RoleReplica && !s.Streaming && n.store.Leader.Name != ""
	if !disconnected || s.Received <= s.Replayed {
		s.replay.position = 0
		n.problems.clear(problem.ReplayBlocked)
		return
	}
	if s.replay.position != s.Replayed {
		s.replay.position = s.Replayed
		s.replay.since = now
	}
	cause := ""
	if now-s.replay.since >= replayStalledAfter {
		cause = "the standby cannot resume streaming until it has replayed its local WAL, and replay is not advancing"
	}
	n.problems.set(problem.ReplayBlocked, cause,
		"terminate the queries that block replay, resume replay if it is paused, or wait for recovery_min_apply_delay")

	if n.config.SynchronousMode == "" || n.config.Pause {
		return
	}
	required := n.config.SynchronousModeStrict && !n.cfg.Tags.NoSync() || n.store.Sync.IsVoter(n.cfg.Name)
	if !required || now < s.replay.nextUnblock {
		return
	}
	s.replay.nextUnblock = now + unblockInterval
	n.host.Go(func() {
		call, cancel := n.host.Within(ctx, unblockFor)
		defer cancel()
		n.postgres.UnblockReplay(call)
	})
}
