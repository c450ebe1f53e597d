package daemon

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/internal/agent/nodeaccess"
	"github.com/pgregent/pgregent/internal/pg/feature"
)

const (
	deepCheckPollInterval = 10 * time.Second
	// deepCheckBackoff is the longest wait before a scheduled verification that was incomplete is repeated.
	deepCheckBackoff = 6 * time.Hour
)

// runPeriodicDeepChecks verifies the member's data whenever its last verdict is older than deep_check_interval, until
// ctx ends. It requests no checkpoint. The next verification covers the changes since the last regular one.
func (d *daemon) runPeriodicDeepChecks(ctx context.Context, node *ha.Node) {
	tick := time.Tick(deepCheckPollInterval)
	verifier := feature.Of(d.postgres.Capabilities()).Verify
	var attemptedAt time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		report := nodeaccess.Agent(node).Report()
		interval := report.Cluster.Config.DeepCheckInterval
		enabled := interval > 0 && !report.Paused
		due := time.Since(verifier.VerifiedAt()) >= interval && time.Since(attemptedAt) >= min(interval, deepCheckBackoff)
		if !enabled || !due {
			continue
		}
		options, err := report.VerifyOptions()
		if err != nil || !report.Server.Responding {
			continue
		}
		options.Scheduled = true
		if result := verifier.Verify(ctx, options); result.Incomplete != "" && ctx.Err() == nil {
			d.log.Warn("scheduled data verification is incomplete", "cause", result.Incomplete)
		}
		attemptedAt = time.Now()
	}
}
