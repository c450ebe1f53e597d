package replication

import (
	"context"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/postgres"
)

// synchronizeSubscriptions makes the subscriptions of a primary wait for its synchronous standbys. It does not reserve the
// Controller, because DROP SUBSCRIPTION can lock the catalog for as long as the publisher does not respond.
func (s *Slots) synchronizeSubscriptions(ctx context.Context) {
	applies := s.Config.SynchronousMode != "" && !s.Config.Pause && !s.Config.UsesPatroniDefaults()
	isPrimary := s.Server.Responding && s.Server.Role == postgres.RolePrimary
	if !applies || !isPrimary || s.isAlteringSubscriptions || !s.Postgres.HasLogicalReplication() {
		return
	}
	s.isAlteringSubscriptions = true
	s.Host.Go(func() {
		defer func() { s.isAlteringSubscriptions = false }()
		if err := sched.RunWithTimeout(ctx, s.Host, slotSyncTimeout, s.Postgres.SynchronizeSubscriptions); err != nil && ctx.Err() == nil {
			s.Log.Warn("failed to update PostgreSQL; will retry", "update", "subscriptions", "error", err)
			sched.Sleep(ctx, s.Host, slotSyncInterval)
		}
	})
}
