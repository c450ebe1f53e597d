package pgserver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/sched"
)

const (
	// shortCheckpoint is the duration of a checkpoint after which another one would gain little.
	shortCheckpoint = 500 * time.Millisecond
	// maxSlowCheckpoints is how many checkpoints may exceed the limit without being faster than their predecessors.
	maxSlowCheckpoints = 2
)

// ErrSlowCheckpoints reports that repeated checkpoints do not become short enough.
var ErrSlowCheckpoints = errors.New("checkpoints do not become short enough for a quick shutdown")

// CheckpointUntilShort repeats a checkpoint, or a restartpoint on a standby, until the last one was short or no longer
// faster than the previous one. Each writes what clients have changed during its predecessor, so the last one predicts
// the shutdown checkpoint. If that stays above limit, the error wraps ErrSlowCheckpoints. The function passes a
// description of each checkpoint to report. The caller must set a deadline.
func (s *Server) CheckpointUntilShort(ctx context.Context, limit time.Duration, report func(step string)) error {
	report("checkpoint 1")
	fastest, slow := sched.NoTimeout, 0
	for round := 1; ; round++ {
		began := s.host.Now()
		if err := s.postgres.Checkpoint(ctx); err != nil {
			return err
		}
		took := (s.host.Now() - began).Round(time.Millisecond)
		converging := took < fastest/4*3
		switch {
		case took <= shortCheckpoint, took <= limit && !converging:
			return nil
		case !converging:
			if slow++; slow == maxSlowCheckpoints {
				return fmt.Errorf("%w (the last of %d took %v, limit %v)", ErrSlowCheckpoints, round, took, limit)
			}
		}
		fastest = min(fastest, took)
		report(fmt.Sprintf("checkpoint %d; the previous one took %v", round+1, took))
	}
}
