package agent

import (
	"context"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/internal/pg/feature"
)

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
