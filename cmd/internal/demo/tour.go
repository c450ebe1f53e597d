package demo

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// failureScenario is something that happens to the leader.
type failureScenario struct {
	name string
	do   func(leader *member) error
}

// runFailureScenarios runs the scripted failures in order. It returns an error if a step fails or an acknowledged write
// is lost.
func (c *cluster) runFailureScenarios(ctx context.Context) error {
	for _, step := range []failureScenario{
		{"switchover", c.switchOver},
		{"PostgreSQL killed", func(leader *member) error { return leader.killPostgres(ctx) }},
		{"leader stopped", func(leader *member) error { return leader.stop(ctx) }},
		{"machine lost", func(leader *member) error { return leader.killAllProcesses(ctx) }},
	} {
		if err := c.runFailureScenario(ctx, step); err != nil {
			return fmt.Errorf("scenario %q: %w", step.name, err)
		}
	}
	acknowledged, lost, err := c.writer.countLostWrites(ctx)
	if err != nil {
		return err
	}
	c.printStep("done", "%d of %d acknowledged writes lost", lost, acknowledged)
	if lost > 0 {
		return errors.New("acknowledged writes were lost")
	}
	return nil
}

// runFailureScenario runs a step, reports the outage, and makes the cluster whole again.
func (c *cluster) runFailureScenario(ctx context.Context, step failureScenario) error {
	before, err := c.awaitSteadyWrites(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := step.do(before); err != nil {
		return err
	}
	after, err := c.awaitSteadyWrites(ctx)
	if err != nil {
		return err
	}
	outcome := after.name + " took over from " + before.name
	if after == before {
		outcome = "restarted in place on " + before.name
	}
	c.printStep(step.name, "%s, write outage %v", outcome, roundDuration(c.writer.longestWriteOutage(began)))

	if !before.isRunning() {
		if err := c.restart(before); err != nil {
			return err
		}
	}
	return c.awaitFaultTolerant(ctx)
}

// awaitSteadyWrites waits until writes succeed steadily, and returns the leader.
func (c *cluster) awaitSteadyWrites(ctx context.Context) (leader *member, err error) {
	since := time.Now()
	err = await(ctx, "writes to succeed", func() (bool, error) {
		if len(c.writer.acksSince(since)) >= 20 {
			leader = c.leader(ctx)
		}
		return leader != nil, nil
	})
	return leader, err
}
