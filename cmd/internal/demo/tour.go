package demo

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// tourStep is something that happens to the leader.
type tourStep struct {
	name string
	do   func(leader *member) error
}

// runTour runs the scripted failures in order. It returns an error if a step fails or an acknowledged write is lost.
func (c *cluster) runTour(ctx context.Context) error {
	for _, step := range []tourStep{
		{"switchover", c.switchOver},
		{"PostgreSQL killed", func(leader *member) error { return leader.killPostgres(ctx) }},
		{"leader stopped", func(leader *member) error { return leader.stop(ctx) }},
		{"machine lost", func(leader *member) error { return leader.killMachine(ctx) }},
	} {
		if err := c.runStep(ctx, step); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
	}
	acknowledged, lost, err := c.writer.countLost(ctx)
	if err != nil {
		return err
	}
	c.printStep("done", "%d of %d acknowledged writes lost", lost, acknowledged)
	if lost > 0 {
		return errors.New("acknowledged writes were lost")
	}
	return nil
}

// runStep runs a step, reports the outage, and makes the cluster whole again.
func (c *cluster) runStep(ctx context.Context, step tourStep) error {
	before, err := c.awaitWrites(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := step.do(before); err != nil {
		return err
	}
	after, err := c.awaitWrites(ctx)
	if err != nil {
		return err
	}
	outcome := after.name + " took over from " + before.name
	if after == before {
		outcome = "restarted in place on " + before.name
	}
	c.printStep(step.name, "%s, write outage %v", outcome, roundDuration(c.writer.longestOutage(began)))

	if !before.isRunning() {
		if err := c.restart(before); err != nil {
			return err
		}
	}
	return c.awaitHealthy(ctx)
}

// awaitWrites waits until writes succeed steadily, and returns the leader.
func (c *cluster) awaitWrites(ctx context.Context) (leader *member, err error) {
	since := time.Now()
	err = await(ctx, "writes to succeed", func() (bool, error) {
		if len(c.writer.acksSince(since)) >= 20 {
			leader = c.leader(ctx)
		}
		return leader != nil, nil
	})
	return leader, err
}
