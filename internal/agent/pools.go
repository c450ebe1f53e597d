package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/wire/api"
)

const (
	// poolPollInterval is short because the clients of the pools that are already paused wait meanwhile.
	poolPollInterval = 2 * time.Millisecond
	maxLoggedPools   = 8
)

// pausePools announces a cutover to the proxies that have a pool, and waits until all have paused it or timeout has passed. The
// current task calls it before a graceful stop of the primary. The announcement is part of the task's report, so it ends when
// PostgreSQL has been observed after the task, or when a fence replaces the task.
//
// Safety: a proxy controls only how much of timeout is used. The loop renews the lease meanwhile, no decision reads an
// acknowledgment, and a fence cancels ctx.
func (n *Node) pausePools(ctx context.Context, timeout time.Duration) {
	if ctx.Err() != nil {
		return
	}
	n.report.cutovers++
	cutover, deadline := n.report.cutovers, n.host.Now()+timeout
	n.tasks.Current.cutover = cutover
	n.report.update(func(r *api.Report) { r.Cutover = cutover })
	unpaused := n.report.proxies.UnpausedPools(cutover)
	for len(unpaused) > 0 && n.host.Now() < deadline && sched.Sleep(ctx, n.host, poolPollInterval) {
		unpaused = n.report.proxies.UnpausedPools(cutover)
	}
	for _, p := range unpaused[:min(len(unpaused), maxLoggedPools)] {
		n.log.Warn("a pool has not confirmed its pause; its open transactions may fail", "proxy", p.Name, "address", p.Address,
			"timeout", timeout, "unconfirmed_pools", len(unpaused))
	}
}
