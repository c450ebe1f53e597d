package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

const (
	// proxyPollInterval is short because the clients of the proxies that are already paused wait meanwhile.
	proxyPollInterval = 2 * time.Millisecond
	// preparePollInterval can be longer, because the primary serves meanwhile.
	preparePollInterval = 20 * time.Millisecond
	maxLoggedProxies    = 8
	// requestedPrepareTimeout replaces topology.PrepareTimeout when an operator has asked for the interruption. The primary is
	// healthy then, and a busy server can need more than a minute for thousands of sessions.
	requestedPrepareTimeout = 4 * time.Minute
)

// prepareProxies asks the proxies that keep sessions to disconnect the idle ones, while the primary still serves the others. The
// pause and the shutdown would otherwise grow with their number. They also log in to the candidate, if there is one. It waits as long
// as a proxy keeps checking in, up to timeout.
func (r *report) prepareProxies(ctx context.Context, candidate string, timeout time.Duration) {
	id := r.announcements + 1
	if len(r.proxies.Unconfirmed(id, topology.CheckInTimeout)) == 0 {
		return
	}
	r.announcements = id
	r.setPreparation(api.Preparation{ID: id, Candidate: candidate})
	began := r.Host.Now()
	for sched.Sleep(ctx, r.Host, preparePollInterval) {
		elapsed := r.Host.Now() - began
		mayRespond := elapsed < topology.PauseTimeout && len(r.proxies.Unconfirmed(id, topology.CheckInTimeout)) > 0
		isWorking := elapsed < timeout && len(r.proxies.Unconfirmed(id, topology.PauseTimeout)) > 0
		if !mayRespond && !isWorking {
			break
		}
	}
	if late := r.proxies.Unconfirmed(id, topology.CheckInTimeout); len(late) > 0 && ctx.Err() == nil {
		r.Log.Warn("a proxy has not finished its preparation; its sessions may be closed", "proxy", late[0].Name, "address", late[0].Address,
			"waited", (r.Host.Now() - began).Round(time.Millisecond), "unconfirmed_proxies", len(late))
	}
	if r.preparation.ID == id { // No other preparation has replaced this one.
		r.setPreparation(api.Preparation{})
	}
}

// prepareProxiesForDemotion is prepareProxies for a demotion that had no preparation. In a stop of the agent, the wait does not count
// toward Config.StopTimeout, which would otherwise expire before PostgreSQL has been asked to stop.
func (n *Node) prepareProxiesForDemotion(ctx context.Context, candidate string) {
	if !n.stopping {
		n.report.prepareProxies(ctx, candidate, topology.PrepareTimeout)
		return
	}
	began := n.host.Now()
	n.stopExtension = requestedPrepareTimeout
	n.report.prepareProxies(ctx, candidate, requestedPrepareTimeout)
	n.stopExtension = n.host.Now() - began
}

func (r *report) setPreparation(p api.Preparation) {
	r.preparation = p
	r.update(func(now *api.Report) { now.Preparation = p })
}

// pauseProxies announces a cutover to the proxies that keep sessions, and waits until all have paused them or timeout has passed.
// The current task calls it before a graceful stop of the primary. The announcement is part of the task's report, so it ends when
// PostgreSQL has been observed after the task, or when a fence replaces the task.
//
// Safety: a proxy controls only how much of timeout is used. The loop renews the lease meanwhile, no decision reads an
// acknowledgment, and a fence cancels ctx.
func (n *Node) pauseProxies(ctx context.Context, timeout time.Duration) {
	if ctx.Err() != nil {
		return
	}
	n.report.announcements++
	cutover, deadline := n.report.announcements, n.host.Now()+timeout
	n.tasks.Current.cutover = cutover
	n.report.update(func(r *api.Report) { r.Cutover = cutover })
	var unpaused []health.Proxy
	for {
		unpaused = n.report.proxies.Unconfirmed(cutover, topology.CheckInTimeout)
		if len(unpaused) == 0 || n.host.Now() >= deadline || !sched.Sleep(ctx, n.host, proxyPollInterval) {
			break
		}
	}
	n.report.proxies.RecordStop()
	for _, p := range unpaused[:min(len(unpaused), maxLoggedProxies)] {
		n.log.Warn("a proxy has not confirmed its pause; its open transactions may fail", "proxy", p.Name, "address", p.Address,
			"timeout", timeout, "unconfirmed_proxies", len(unpaused))
	}
}

// probeCallbackRoutes tests whether the callbacks' routes lead to this member. It returns nil unless the member is the
// primary throughout the test, because the routes are expected to move otherwise. It runs outside the HA loop.
func (p *prober) probeCallbackRoutes(ctx context.Context) []feature.ProbeResult {
	r := p.report.Load()
	if !r.Writable || !r.Server.Responding {
		return nil
	}
	primary := callbacks.Primary{StartedAt: r.Server.PostmasterStart}
	self, _ := r.Cluster.Member(r.Name)
	_, primary.Port = self.HostPort()
	routes := p.callbacks.CheckRoutes(ctx, primary)
	if now := p.report.Load(); !now.Writable || !now.Server.PostmasterStart.Equal(primary.StartedAt) {
		return nil
	}
	return routes
}
