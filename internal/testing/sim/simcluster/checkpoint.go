package simcluster

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// checkpointDelay returns how much longer than usual a checkpoint takes that starts now.
func (n *Node) checkpointDelay() time.Duration {
	return max(n.checkpointerStalledUntil-n.w.now, 0) + n.checkpointSlowdown
}

func (c *controller) Checkpoint(ctx context.Context) error {
	c.a.checkSchedulerYielded("Controller.Checkpoint")
	n := c.n
	gen := n.pg.generation
	took := n.checkpointDelay() + n.w.randomDuration(20*time.Millisecond, 50*time.Millisecond, 500*time.Millisecond)
	if err := c.a.host.sleep(ctx, took); err != nil {
		return err
	}
	if n.pg.generation != gen || n.pg.state != pgRunning {
		return postgres.ErrNotRunning
	}
	if n.checkpointPanics && n.pg.isPrimary {
		n.exitUnexpectedly(gen)
		return errCannotStart
	}
	n.disk.checkpointTimeline = n.disk.walTip.branch.tli
	n.disk.checkpointLSN = n.disk.walTip.lsn
	return nil
}

// ExpediteShutdown reports the progress of a slow shutdown checkpoint. The model has no processes that could delay a
// shutdown.
func (c *controller) ExpediteShutdown(ctx context.Context, plan postgres.ShutdownPlan) []string {
	c.a.checkSchedulerYielded("Controller.ExpediteShutdown")
	n := c.n
	if n.checkpointSlowdown == 0 {
		return nil
	}
	for c.a.host.sleep(ctx, time.Second) == nil {
		if n.pg.state == pgStopping && n.w.now >= n.checkpointerStalledUntil && n.w.now >= n.pg.frozenUntil {
			plan.OnProgress()
		}
	}
	return nil
}
