package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/agent/pgserver"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

const (
	// maxCheckpointAge is how long a switchover may wait for something else after a checkpoint without repeating it.
	maxCheckpointAge = time.Second
	// defaultCheckpointLimit is the longest final checkpoint that is accepted unless primary_stop_timeout is set.
	defaultCheckpointLimit = 10 * time.Second
)

// beginPreparation starts the preparation of a switchover or restart; see policy.Prepare.
func (n *Node) beginPreparation(ctx context.Context, a policy.Prepare) {
	n.tracer.StartPhase(api.StepCheckpoint)
	if a.Request == policy.RequestRestart {
		n.preparer.start(ctx, a, n.prepareRestart)
		return
	}
	candidate, _ := n.store.Member(a.Member)
	candidate.Name = a.Member
	n.preparer.start(ctx, a, func(ctx context.Context, p *preparation) error {
		return n.prepareSwitchover(ctx, p, candidate)
	})
}

// prepareSwitchover does everything slow while the primary accepts writes. An error refuses the switchover.
func (n *Node) prepareSwitchover(ctx context.Context, p *preparation, candidate cluster.Member) error {
	p.setStep("waiting for the candidate to catch up")
	if err := n.prepareCandidate(ctx, p, candidate); err != nil {
		return err
	}
	if err := n.checkpointBeforeSwitchover(ctx, p); err != nil {
		return err
	}
	// A checkpoint causes a burst of full-page writes, so the candidate may have fallen behind.
	checkpointedAt := n.host.Now()
	if err := n.server.AwaitCandidateCatchUp(ctx, candidate.Name, p.setStep); err != nil {
		return err
	}
	if n.host.Now()-checkpointedAt > maxCheckpointAge {
		return n.checkpointBeforeSwitchover(ctx, p)
	}
	return nil
}

// prepareCandidate runs the steps that make the candidate of a switchover ready, while the primary accepts writes and
// before its final checkpoint. An error refuses the switchover, so a step that is only an optimization returns none.
func (n *Node) prepareCandidate(ctx context.Context, p *preparation, candidate cluster.Member) error {
	if err := n.server.AwaitCandidateFlush(ctx, candidate.Name); err != nil {
		return err
	}
	if err := n.server.AwaitCandidateCatchUp(ctx, candidate.Name, p.setStep); err != nil {
		return err
	}
	p.setStep("testing replication connections to the candidate")
	if err := n.checkMembersCanStreamFrom(ctx, candidate.Name); err != nil {
		return err
	}
	p.setStep("prewarming the candidate")
	n.prewarmCandidate(ctx, p, candidate)
	return ctx.Err()
}

func (n *Node) checkpointBeforeSwitchover(ctx context.Context, p *preparation) error {
	err := n.server.CheckpointUntilShort(ctx, n.maxFinalCheckpointDuration(), p.setStep)
	switch {
	case errors.Is(err, pgserver.ErrSlowCheckpoints):
		return fmt.Errorf("%w, so the primary keeps running; %s", err, slowCheckpointRemedy)
	case err != nil:
		return fmt.Errorf("the checkpoint failed (%w), so the primary was not stopped; check the PostgreSQL log, "+
			"or use failover, which does not depend on this checkpoint", err)
	}
	return nil
}

const slowCheckpointRemedy = "reduce the write load, or accept a longer outage by raising primary_stop_timeout"

// prepareRestart shortens the shutdown checkpoint, or a standby's last restartpoint. It refuses the restart only for
// slowness: if checkpoints fail, the restart may be the remedy.
func (n *Node) prepareRestart(ctx context.Context, p *preparation) error {
	err := n.server.CheckpointUntilShort(ctx, n.maxFinalCheckpointDuration(), p.setStep)
	if errors.Is(err, pgserver.ErrSlowCheckpoints) {
		return fmt.Errorf("%w, so PostgreSQL keeps running; %s", err, slowCheckpointRemedy)
	}
	if err != nil && ctx.Err() == nil {
		n.log.Warn("checkpoint before restart failed", "error", err)
	}
	return nil
}

// maxFinalCheckpointDuration returns the longest final checkpoint with which a requested shutdown proceeds.
func (n *Node) maxFinalCheckpointDuration() time.Duration {
	if n.config.PrimaryStopTimeout > 0 {
		return n.config.PrimaryStopTimeout
	}
	return defaultCheckpointLimit
}

// consumeOrDiscardPreparation is called when a task starts. The task either carries out the prepared request, or it
// changes the server, which makes the preparation worthless.
func (n *Node) consumeOrDiscardPreparation(a policy.Action) {
	switch a.(type) {
	case policy.Demote, policy.Restart:
		n.preparer.discard()
	default:
		n.preparer.abort(fmt.Sprintf("its preparation was interrupted (%v); repeat the request if it is still needed", a))
	}
}
