package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/serverlog"
	"github.com/pgregent/pgregent/postgres/local/internal/shutdown"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/wal"
)

const (
	promotePollInterval = 2 * time.Millisecond
	// promoteRetryInterval is the interval at which the promotion request is repeated. If the startup process gets it while
	// checking on its WAL receiver, which has just exited in every switchover, it still sleeps for
	// wal_retrieve_retry_interval unless woken (WaitForWALToBecomeAvailable in the PostgreSQL source). That would add
	// half a second of downtime to some promotions.
	promoteRetryInterval = 10 * time.Millisecond
	acceptPollInterval   = 10 * time.Millisecond
	// acceptGrace is how long WaitAccepting waits for a newly started postmaster to write postmaster.pid.
	acceptGrace = 5 * time.Second
)

// Promote implements postgres.Controller. It does nothing on a primary.
//
// Like pg_promote, it writes the promote file and sends a signal. It then polls the server's files instead of using
// SQL, because a session would cost a new backend at a critical moment and may be refused by max_connections. Once
// requested, the promotion can happen at any time, so Promote keeps waiting until the server exits or ctx ends.
func (s *Server) Promote(ctx context.Context, id string, minTimeline wal.Timeline) (err error) {
	defer op.WrapError(&err, "promote")
	pid, err := s.dir.PostmasterPID()
	if err != nil {
		return err
	}
	if s.dir.IsRunningAsPrimary() {
		return nil
	}
	c, err := datadir.ReadFullControl(s.cfg.DataDir)
	if err != nil {
		return err
	}
	if err := datadir.CheckComplete(s.cfg.DataDir, c); err != nil {
		return err
	}
	if err := s.wal.KeepFirstSegments(c); err != nil {
		return err
	}
	defer s.archiver.BypassHungRestoreDuringPromotion(ctx)()
	if err := s.archiver.SkipUsedTimelineNumbers(ctx, timelines.LatestInControl(c), minTimeline); err != nil {
		return err
	}
	if err := timelines.LabelNextPromotion(s.dir, timelines.LatestInControl(c), id); err != nil {
		return err
	}
	s.archiver.QueueSkippedTimelines(timelines.LatestInControl(c), minTimeline, false)
	defer func() {
		if err == nil {
			s.archiver.QueueSkippedTimelines(timelines.LatestInControl(c), minTimeline, true)
			// Remove the promotion ID from the old history file only after a success. After an error the promotion may
			// still happen and need it; the next start removes it then.
			_ = timelines.LabelNextPromotion(s.dir, timelines.LatestInControl(c), "")
		}
	}()
	defer func() { _ = os.Remove(s.dir.Join("promote")) }() // the last request may have come after the promotion
	if err := s.requestPromotion(ctx, pid); err != nil {
		return err
	}
	defer s.startUnblockingReplay(ctx)()
	for again := time.Now().Add(promoteRetryInterval); !s.dir.IsRunningAsPrimary(); {
		if pgproc.HasExited(pid) {
			return postgres.ErrNotRunning
		}
		if err := op.Sleep(ctx, promotePollInterval); err != nil {
			return err
		}
		if time.Now().After(again) {
			_ = s.requestPromotion(ctx, pid)
			again = time.Now().Add(promoteRetryInterval)
		}
	}
	return nil
}

// requestPromotion writes the promote file and signals the postmaster. The write may hang, so it checks afterwards that
// the promotion is still wanted and that pid is still the postmaster.
func (s *Server) requestPromotion(ctx context.Context, pid int) error {
	if err := os.WriteFile(s.dir.Join("promote"), nil, s.dir.FileMode()); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if !pgproc.IsPostmaster(pid, s.cfg.DataDir) {
		return postgres.ErrNotRunning
	}
	return osproc.Kill(pid, osproc.SIGUSR1)
}

// Checkpoint implements postgres.Controller.
func (s *Server) Checkpoint(ctx context.Context) (err error) {
	defer op.WrapError(&err, "checkpoint")
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go s.resumeCheckpointerWhenStopped(ctx)
	conn, err := s.client.ConnectLocal(ctx, map[string]string{"statement_timeout": "0"})
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	if err = pgsql.Exec(ctx, conn, "CHECKPOINT"); err != nil {
		err = s.client.ClassifyError(err)
	}
	return err
}

// resumeCheckpointerWhenStopped resumes the checkpointer whenever it is stopped by a signal, until ctx ends.
func (s *Server) resumeCheckpointerWhenStopped(ctx context.Context) {
	var checkpointers []pgproc.Child
	for op.Sleep(ctx, shutdown.PhaseGrace) == nil {
		// Listing the children reads every process of the machine, which is too costly to repeat during a long
		// checkpoint. If the checkpointer exits, the checkpoint fails and ctx ends.
		if len(checkpointers) == 0 {
			postmaster, err := s.dir.PostmasterPID()
			if err != nil {
				return
			}
			checkpointers = slices.DeleteFunc(pgproc.Children(postmaster), func(c pgproc.Child) bool { return !c.HasProcessType("checkpointer") })
		}
		for _, c := range pgproc.ResumeStopped(checkpointers) {
			s.log.WarnContext(ctx, "resumed the stopped checkpointer", "pid", c.InnerPID)
		}
	}
}

// recordSuccessfulStart records the working settings, copies the configuration files for later clones, and records the
// system identifier. The server is running, so failures are only logged.
func (s *Server) recordSuccessfulStart(ctx context.Context) {
	s.conf.RecordStartSuccess(ctx)
	if err := s.dir.BackUpConfigFiles(); err != nil {
		s.log.WarnContext(ctx, "failed to back up the configuration files", "error", err)
	}
	if err := s.dir.SaveSystemID(); err != nil {
		s.log.WarnContext(ctx, "failed to save the system identifier", "error", err)
	}
}

// exitReasonTimeout is how long the last output of a server may take to pass through the guard to its log.
const exitReasonTimeout = 250 * time.Millisecond

// awaitExitReason returns why a server has exited during its start, or "" if it logged no reason.
func (s *Server) awaitExitReason(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, exitReasonTimeout)
	defer cancel()
	for {
		if why := s.serverLog.ExitReason(); why != "" || op.Sleep(ctx, acceptPollInterval) != nil {
			return why
		}
	}
}

// WaitAccepting implements postgres.Controller. It polls the status in postmaster.pid and connects only when the server
// is ready, to keep rejected connections out of the server log. On success it makes .backup copies of the configuration
// files, as Patroni does.
func (s *Server) WaitAccepting(ctx context.Context) error {
	begin := time.Now()
	seen := false
	for {
		p, _ := pgproc.ReadPIDFile(s.cfg.DataDir)
		alive := pgproc.IsPostmaster(p.PID, s.cfg.DataDir)
		seen = seen || alive
		if !alive && (seen || time.Since(begin) > acceptGrace) {
			why := s.awaitExitReason(ctx)
			if ctx.Err() == nil && !fsutil.Exists(s.dir.Join("postmaster.pid")) { // a killed postmaster leaves the file behind
				s.conf.RecordStartFailure(why)
			}
			if why != "" {
				return &postgres.StartError{Err: errors.New(why), Damaged: serverlog.IsDataDamage(why)}
			}
			return fmt.Errorf("local: wait for PostgreSQL to start: %w", postgres.ErrNotRunning)
		}
		if alive && (p.Status == "ready" || p.Status == "standby") {
			conn, err := s.client.ConnectLocalWithoutFallback(ctx, s.cfg.Database, nil)
			transient := errors.Is(err, postgres.ErrStarting) || errors.Is(err, postgres.ErrNotRunning)
			if err != nil && !transient && !s.conf.RevertLockoutSettings(ctx) {
				if conn, err = s.client.ConnectLocal(ctx, nil); err != nil {
					return fmt.Errorf("local: wait for PostgreSQL to start: %w", err)
				}
			}
			if err == nil {
				pgsql.Close(conn)
				s.recordSuccessfulStart(ctx)
				return nil
			}
		}
		if err := op.Sleep(ctx, acceptPollInterval); err != nil {
			return fmt.Errorf("local: wait for PostgreSQL to start: %w", err)
		}
	}
}
