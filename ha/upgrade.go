package ha

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// UpgradeOptions configures [Node.Upgrade].
type UpgradeOptions = admin.UpgradeOptions

// UpgradeResult is the outcome of an upgrade or a dry run.
type UpgradeResult = admin.UpgradeResult

// Upgrade upgrades the whole cluster to a later major version of PostgreSQL with pg_upgrade, and returns when all running
// members have followed. It may be called on any member. All members need the feature of package postgres/local/upgrade.
//
// The error wraps [ErrFailed] if the preflight checks or the cutover failed, or the upgrade was canceled. The cluster then
// stays on the old version. If ctx is done first, the error wraps [ErrOutcomeUnknown] and the upgrade continues.
func (n *Node) Upgrade(ctx context.Context, o UpgradeOptions) (UpgradeResult, error) {
	if err := o.Validate(); err != nil {
		return UpgradeResult{}, wrapError("upgrade", err)
	}
	u, err := n.requestUpgrade(ctx, api.UpgradeRequest{To: o.To, BinDir: o.BinDir, DryRun: o.DryRun, Keep: o.Keep})
	if err != nil {
		return UpgradeResult{}, wrapError("upgrade", err)
	}
	result, err := ops.AwaitUpgrade(ctx, n.agent, u.ID, func(step string) {
		if o.Progress != nil {
			o.Progress(admin.Progress{Message: step})
		}
	})
	return UpgradeResult(result), wrapError("upgrade", err)
}

// CancelUpgrade abandons the upgrade in progress, and returns when that is stored in the DCS. It returns [ErrRejected] if
// there is none or it has passed its commit point.
func (n *Node) CancelUpgrade(ctx context.Context) error {
	_, err := n.requestUpgrade(ctx, api.UpgradeRequest{Cancel: true})
	return wrapError("cancel upgrade", err)
}

// CleanUpUpgrade makes all members remove the files of the old version, which the next upgrade requires. A member that
// was kept on the old version is cloned. It returns when the request is stored in the DCS.
func (n *Node) CleanUpUpgrade(ctx context.Context) error {
	_, err := n.requestUpgrade(ctx, api.UpgradeRequest{Cleanup: true})
	return wrapError("clean up upgrade", err)
}

// RevertUpgrade makes a member that still has the old version the leader. Every commit since the upgrade is lost. It
// returns when the request is stored in the DCS, or [ErrRejected] while the cluster has a leader or if the member also
// lacks commits from before the upgrade.
func (n *Node) RevertUpgrade(ctx context.Context, member string) error {
	_, err := n.requestUpgrade(ctx, api.UpgradeRequest{RevertTo: member})
	return wrapError("revert upgrade", err)
}

func (n *Node) requestUpgrade(ctx context.Context, r api.UpgradeRequest) (cluster.Upgrade, error) {
	ctx, cancel := context.WithTimeout(ctx, ops.DCSTimeout)
	defer cancel()
	return ops.RequestUpgrade(ctx, n.agent, r, author, time.Now)
}
