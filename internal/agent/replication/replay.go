package replication

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/agent/pgserver"
	"github.com/pgregent/pgregent/internal/agent/settings"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

const (
	// unblockReplayTimeout and unblockReplayInterval limit the polling on a standby whose replay is behind for another
	// reason than a recovery conflict.
	unblockReplayTimeout  = 500 * time.Millisecond
	unblockReplayInterval = time.Second
	// replayStalledAfter is how long replay must stay at one position before that is reported.
	replayStalledAfter = 10 * time.Second
)

// Replay detects a standby whose WAL replay is paused or blocked.
type Replay struct {
	self     component.Identity
	host     sched.Host
	problems *component.Problems
	store    *dcsstate.Store
	config   *settings.Config
	postgres *pgserver.Controller
	server   *pgserver.Server

	replayLSN      wal.LSN       // of replay, while the standby is disconnected; otherwise 0
	replayLSNSince time.Duration // when replay reached replayLSN
	nextUnblockAt  time.Duration // earliest time of the next call of UnblockReplay
	wasPaused      bool          // replay was paused in the previous HA cycle
	pausedSince    time.Duration
}

// NewReplay returns a Replay that has not observed the server yet.
func NewReplay(env component.Env, store *dcsstate.Store, config *settings.Config, pg *pgserver.Controller,
	server *pgserver.Server) *Replay {
	return &Replay{
		self:     env.Self,
		host:     env.Host,
		problems: env.Problems,
		store:    store,
		config:   config,
		postgres: pg,
		server:   server,
	}
}

// ReportPausedReplay reports a standby whose replay stays paused. It keeps streaming, so it looks healthy otherwise.
// PostgreSQL's own pauses, for a parameter that is too low or at a recovery target, are reported elsewhere.
func (r *Replay) ReportPausedReplay() {
	s := r.server
	now := r.host.Now()
	paused := s.Responding && s.ReplayPaused && s.Streaming && s.InsufficientParameter == "" && !s.Control.Restore.Prepared
	if !r.wasPaused {
		r.pausedSince = now
	}
	r.wasPaused = paused
	cause := ""
	if paused && now-r.pausedSince >= replayStalledAfter {
		cause = "WAL replay is paused, so queries return stale data and a switchover to this member is refused"
	}
	r.problems.Set(problem.ReplayPaused, cause, "run `SELECT pg_wal_replay_resume()` on this member")
}

// UnblockStreaming reports a standby that does not stream because its replay is blocked. If commits may be waiting for
// the standby, it terminates the blocking queries.
//
// The startup process starts a WAL receiver only after it has replayed all local WAL. After a failover or a restart of
// the primary, a standby with blocked replay therefore does not reconnect.
func (r *Replay) UnblockStreaming(ctx context.Context) {
	s := r.server
	now := r.host.Now()
	disconnected := s.Responding && s.Role == postgres.RoleReplica && !s.Streaming && r.store.Leader.Name != ""
	if !disconnected || !s.HasReplayBacklog() {
		r.replayLSN = 0
		r.problems.Clear(problem.ReplayBlocked)
		return
	}
	if r.replayLSN != s.Replayed {
		r.replayLSN = s.Replayed
		r.replayLSNSince = now
	}
	cause := ""
	if now-r.replayLSNSince >= replayStalledAfter {
		cause = "the standby cannot resume streaming until it has replayed its local WAL, and replay is not advancing"
		if s.ApplyDelay > 0 {
			cause += " (recovery_min_apply_delay is " + s.ApplyDelay.String() + ")"
		}
	}
	r.problems.Set(problem.ReplayBlocked, cause,
		"terminate the queries that block replay, resume replay if it is paused, or wait for recovery_min_apply_delay")

	if r.config.SynchronousMode == "" || r.config.Pause {
		return
	}
	required := r.config.SynchronousModeStrict && !r.config.Tags().NoSync() || r.store.Sync.IsVoter(r.self.Name)
	if !required || now < r.nextUnblockAt {
		return
	}
	r.nextUnblockAt = now + unblockReplayInterval
	r.host.Go(func() {
		call, cancel := r.host.Within(ctx, unblockReplayTimeout)
		defer cancel()
		r.postgres.UnblockReplay(call)
	})
}
