package simcluster

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
)

// modelHotPages is the size of a primary's hot set.
const modelHotPages = 1000

// setPrewarmTime gives the node's server a hot set, and sets how long it takes to load another server's.
func (n *Node) setPrewarmTime(d time.Duration) { n.prewarmTime = d }

// HotPages returns no pages unless the scenario has set a prewarm time.
func (c *controller) HotPages(context.Context) ([]byte, error) {
	c.a.checkSchedulerYielded("Controller.HotPages")
	if c.n.prewarmTime == 0 {
		return nil, nil
	}
	return []byte(c.n.name), nil
}

// LoadPages ignores its time limit, as a server whose storage hangs would.
func (c *controller) LoadPages(ctx context.Context, _ []byte, _ feature.LoadOptions) (postgres.Warmth, error) {
	c.a.checkSchedulerYielded("Controller.LoadPages")
	n := c.n
	n.w.logf(n, "postgres: loading the hot pages")
	c.a.loadingPages = append(c.a.loadingPages, ctx)
	if err := c.a.host.sleep(ctx, n.prewarmTime); err != nil {
		n.w.logf(n, "postgres: loading the hot pages is canceled")
		return postgres.Warmth{}, err
	}
	n.w.logf(n, "postgres: the hot pages are loaded")
	return postgres.Warmth{HotPages: modelHotPages, ResidentPages: modelHotPages}, nil
}

func (c *controller) CleanUpPrewarm(context.Context) error {
	c.a.checkSchedulerYielded("Controller.CleanUpPrewarm")
	return nil
}

// awaitPageLoads delays a promotion until every LoadPages has been canceled or has finished, as their queries would.
func (c *controller) awaitPageLoads(ctx context.Context) error {
	for _, load := range c.a.loadingPages {
		if !c.a.host.block(ctx, sched.NoTimeout, func() bool { return load.Err() != nil }) {
			return ctx.Err()
		}
	}
	return nil
}
