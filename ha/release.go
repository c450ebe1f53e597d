package ha

import (
	"context"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/postgres"
)

// ReleaseLease releases the lease of a node that was killed, so that another member can take over without waiting for the
// lease to expire.
//
// If no new node connects within fence.Options.AwaitAgent, the guard shuts the primary down and runs the program
// fence.Options.Release, which calls this function. That is usually the embedding program itself:
//
//	if ended, ok := fence.ClosedEpochFromEnv(); ok {
//		control, err := local.ReadControl(dataDir)
//		...
//		return ha.ReleaseLease(ctx, store, control, ended)
//	}
//	self, err := fence.Self()
//	...
//	config.Fence = fence.Options{AwaitAgent: time.Second, Release: self}
//
// The guard does this only if another member can take over and the cluster is not paused.
//
// control is the current content of pg_control; after a clean shutdown, no member with less WAL is promoted. ReleaseLease
// returns nil if the lease no longer belongs to the ended epoch. It may be retried after an error; otherwise the lease
// expires as usual.
func ReleaseLease(ctx context.Context, store dcs.Store, control postgres.Control, ended fence.ClosedEpoch) error {
	return agent.ReleaseLeaseForGuard(ctx, store, control, ended)
}
