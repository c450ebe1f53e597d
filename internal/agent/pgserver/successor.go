package pgserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// AwaitCandidateReplay returns nil once the candidate of a switchover has replayed, within policy.MaxReplayLag, all the WAL
// that it had received at some moment. It uses the standby's feedback to its WAL sender, so it also works for Patroni
// members.
//
// This limits the outage and is not needed for durability.
func (s *Server) AwaitCandidateReplay(ctx context.Context, candidate string) error {
	if candidate == "" || candidate == cluster.RemotePrimary {
		return nil
	}
	var (
		sender        postgres.Walsender
		goal          wal.LSN
		goalAt        time.Duration
		firstReplayed wal.LSN
	)
	began := s.Host.Now()
	for delay := 2 * time.Millisecond; ; delay = min(2*delay, 100*time.Millisecond) {
		senders := s.ObserveNow(ctx).Walsenders
		i := slices.IndexFunc(senders, func(w postgres.Walsender) bool {
			return w.ApplicationName == candidate && !w.Logical
		})
		if i >= 0 {
			sender = senders[i]
			firstReplayed = cmp.Or(firstReplayed, sender.Replayed)
			if goal == 0 || s.Host.Now()-goalAt > policy.MaxReplayLag {
				goal = sender.Flushed
				goalAt = s.Host.Now()
			}
			if goal != 0 && api.HasReplayCaughtUp(sender.Replayed, goal) {
				return nil
			}
		}
		switch {
		case s.Host.Now()-began < api.CandidateReplayTimeout && sched.Sleep(ctx, s.Host, delay):
		case ctx.Err() != nil:
			return ctx.Err()
		case i < 0:
			return fmt.Errorf("%s stopped streaming from the primary, which keeps running", candidate)
		default:
			return &replayLagError{sender: sender, advancing: sender.Replayed > firstReplayed}
		}
	}
}

// replayLagError reports that the replay of a candidate is behind.
type replayLagError struct {
	sender    postgres.Walsender
	advancing bool // replay advanced during the wait
}

func (e *replayLagError) Error() string {
	return fmt.Sprintf("WAL replay on %s is behind (received %v, replayed %v), so the primary keeps running; "+
		"terminate the queries that block replay there, resume replay if it is paused, "+
		"or check recovery_min_apply_delay",
		e.sender.ApplicationName, e.sender.Flushed, e.sender.Replayed)
}

// maxWaitsWithoutGain is how often in a row the candidate's backlog may fail to shrink within api.CandidateReplayTimeout.
const maxWaitsWithoutGain = 3

// AwaitCandidateCatchUp is like AwaitCandidateReplay but keeps waiting while replay advances and its backlog shrinks.
// It passes a description of the backlog to report. The caller must set a deadline.
func (s *Server) AwaitCandidateCatchUp(ctx context.Context, candidate string, report func(step string)) error {
	report("waiting for the candidate's replay")
	smallest := wal.LSN(math.MaxUint64)
	for waitsWithoutGain := 0; ; {
		err := s.AwaitCandidateReplay(ctx, candidate)
		var lag *replayLagError
		if !errors.As(err, &lag) || !lag.advancing {
			return err
		}
		backlog := lag.sender.Flushed - min(lag.sender.Replayed, lag.sender.Flushed)
		if backlog < smallest {
			smallest, waitsWithoutGain = backlog, 0
		} else if waitsWithoutGain++; waitsWithoutGain == maxWaitsWithoutGain {
			return err
		}
		report(fmt.Sprintf("waiting for the candidate to replay %d kB of WAL", backlog>>10))
	}
}

// candidateReceiveTimeout is how long the candidate of a switchover has to receive the WAL written so far.
const candidateReceiveTimeout = 5 * time.Second

// AwaitCandidateFlush waits until the target has flushed the WAL written so far. A connection alone proves nothing,
// because a stalled WAL receiver looks healthy until wal_sender_timeout.
//
// This keeps the outage short and is not needed for durability. No commit is lost either way, because the release of
// the lease records the end of the WAL, which the next leader must have.
func (s *Server) AwaitCandidateFlush(ctx context.Context, target string) error {
	if target == "" || target == cluster.RemotePrimary {
		return nil
	}
	began := s.Host.Now()
	seen := s.ObserveNow(ctx)
	mark := seen.Current
	for pause := 2 * time.Millisecond; ; pause = min(2*pause, 200*time.Millisecond) {
		i := slices.IndexFunc(seen.Walsenders, func(w postgres.Walsender) bool { return w.ApplicationName == target })
		switch {
		case i >= 0 && mark != 0 && seen.Walsenders[i].Flushed >= mark:
			return nil
		case s.Host.Now()-began < candidateReceiveTimeout && sched.Sleep(ctx, s.Host, pause):
		case ctx.Err() != nil:
			return ctx.Err()
		case i < 0:
			return fmt.Errorf("%s is not streaming from the primary, which keeps running", target)
		default:
			return fmt.Errorf("%s did not catch up within %v (flushed %v of %v), so the primary keeps running; "+
				"check its WAL receiver and the network", target, candidateReceiveTimeout, seen.Walsenders[i].Flushed, mark)
		}
		if seen = s.ObserveNow(ctx); mark == 0 {
			mark = seen.Current // The first observation failed.
		}
	}
}
