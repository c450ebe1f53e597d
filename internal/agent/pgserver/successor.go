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
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// candidateReplayTimeout is how long a switchover waits for its candidate's replay to catch up. Writes continue meanwhile.
const candidateReplayTimeout = 5 * time.Second

// maxPartialRecord is how much WAL that is not replayed may pass for the first pages of a record.
const maxPartialRecord = 32 << 10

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
		goal, received, firstReplayed wal.LSN
		goalAt, receivedAt            time.Duration
	)
	sender, err := s.awaitSender(ctx, candidate, candidateReplayTimeout, func(w postgres.Walsender, _ wal.LSN) bool {
		now := s.Host.Now()
		firstReplayed = cmp.Or(firstReplayed, w.Replayed)
		if w.Flushed != received {
			received = w.Flushed
			receivedAt = now
		}
		if goal == 0 || now-goalAt > policy.MaxReplayLag {
			goal = w.Flushed
			goalAt = now
		}
		// An idle primary can send the first pages of a record long before the rest, so replay cannot reach the received position.
		// WAL also pauses briefly at a page boundary between complete records, so only a position that stays there counts.
		endsInRecord := now-receivedAt > policy.MaxReplayLag && !received.IsRecordEnd() && received-w.Replayed <= maxPartialRecord
		return goal != 0 && (w.Replayed >= goal || endsInRecord)
	})
	if !errors.Is(err, errSenderBehind) {
		return err
	}
	return &replayLagError{sender: sender, advancing: sender.Replayed > firstReplayed,
		idle: s.Host.Now()-receivedAt > policy.MaxReplayLag}
}

// errSenderBehind reports that a standby is connected, but has not reached the awaited position in time.
var errSenderBehind = errors.New("the standby is behind")

// awaitSender polls the WAL sender of a member until isDone accepts it, and returns its last state. isDone also receives the
// end of the primary's WAL. After timeout, the error is errSenderBehind if the member is streaming.
func (s *Server) awaitSender(ctx context.Context, member string, timeout time.Duration,
	isDone func(w postgres.Walsender, current wal.LSN) bool) (postgres.Walsender, error) {
	began := s.Host.Now()
	for delay := 2 * time.Millisecond; ; delay = min(2*delay, 100*time.Millisecond) {
		seen := s.ObserveNow(ctx)
		i := slices.IndexFunc(seen.Walsenders, func(w postgres.Walsender) bool { return w.ApplicationName == member && !w.Logical })
		switch {
		case i >= 0 && isDone(seen.Walsenders[i], seen.Current):
			return seen.Walsenders[i], nil
		case s.Host.Now()-began < timeout && sched.Sleep(ctx, s.Host, delay):
		case ctx.Err() != nil:
			return postgres.Walsender{}, ctx.Err()
		case i < 0:
			return postgres.Walsender{}, fmt.Errorf("%s is not streaming from the primary, which keeps running", member)
		default:
			return seen.Walsenders[i], errSenderBehind
		}
	}
}

// replayLagError reports that the replay of a candidate is behind.
type replayLagError struct {
	sender    postgres.Walsender
	advancing bool // the candidate reported progress of its replay during the wait
	idle      bool // the candidate has received no WAL recently, so its last report may be outdated
}

func (e *replayLagError) Error() string {
	remedy := "terminate the queries that block replay there, resume replay if it is paused, or check recovery_min_apply_delay"
	if e.advancing {
		remedy = "replay advances, so reduce the write load or repeat the request later"
	}
	return fmt.Sprintf("WAL replay on %s is behind (it last reported received %v, replayed %v), so the primary keeps running; %s",
		e.sender.ApplicationName, e.sender.Flushed, e.sender.Replayed, remedy)
}

// maxWaitsWithoutGain is how often in a row the candidate's backlog may fail to shrink within candidateReplayTimeout.
const maxWaitsWithoutGain = 3

// AwaitCandidateCatchUp is like AwaitCandidateReplay but keeps waiting while replay advances and its backlog shrinks.
// It passes a description of the backlog to report. The caller must set a deadline.
func (s *Server) AwaitCandidateCatchUp(ctx context.Context, candidate string, report func(step string)) error {
	report("waiting for the candidate's replay")
	smallest := wal.LSN(math.MaxUint64)
	for waitsWithoutGain := 0; ; {
		err := s.AwaitCandidateReplay(ctx, candidate)
		var lag *replayLagError
		if !errors.As(err, &lag) {
			return err
		}
		if !lag.advancing && lag.idle {
			lag.advancing = s.hasReplayedBeyond(ctx, candidate, lag.sender.Replayed)
		}
		if !lag.advancing {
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

// hasReplayedBeyond makes the candidate report its replay position, and reports whether that is beyond the given one. A standby
// that receives no WAL reports only every wal_receiver_status_interval, if at all, so a checkpoint gives it WAL to confirm.
func (s *Server) hasReplayedBeyond(ctx context.Context, candidate string, replayed wal.LSN) bool {
	if s.postgres.Checkpoint(ctx) != nil {
		return false
	}
	_, err := s.awaitSender(ctx, candidate, policy.MaxReplayLag, func(w postgres.Walsender, _ wal.LSN) bool { return w.Replayed > replayed })
	return err == nil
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
	var mark wal.LSN
	sender, err := s.awaitSender(ctx, target, candidateReceiveTimeout, func(w postgres.Walsender, current wal.LSN) bool {
		mark = cmp.Or(mark, current)
		return mark != 0 && w.Flushed >= mark
	})
	if errors.Is(err, errSenderBehind) {
		return fmt.Errorf("%s did not catch up within %v (flushed %v of %v), so the primary keeps running; "+
			"check its WAL receiver and the network", target, candidateReceiveTimeout, sender.Flushed, mark)
	}
	return err
}
