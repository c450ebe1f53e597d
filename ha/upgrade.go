package ha

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
)

// UpgradeOptions configures [Node.Upgrade].
type UpgradeOptions struct {
	// To is the major version of PostgreSQL to upgrade to. It is required.
	To int
	// BinDir is the directory of that version's programs on all members. If it is empty, each member looks for them.
	BinDir string
	// DryRun stops after the preflight checks.
	DryRun bool
	// Keep, if not empty, names a standby that stays stopped on the old version; see [Node.RevertUpgrade].
	Keep string
}

// UpgradeResult is the outcome of an upgrade or a dry run that has succeeded.
type UpgradeResult struct {
	// PredictedOutage is how long the preflight checks expected the cluster not to accept writes.
	PredictedOutage time.Duration
	// Warnings are the consequences that the operator should know, one sentence each.
	Warnings []string
}

// upgradePollInterval is the time between two checks of an upgrade's progress.
const upgradePollInterval = 250 * time.Millisecond

// Upgrade upgrades the whole cluster to a later major version of PostgreSQL with pg_upgrade, and returns when all running
// members have followed. It may be called on any member. All members need the postgres.Upgrader capability.
//
// The error wraps [ErrFailed] if the preflight checks or the cutover failed, or the upgrade was canceled. The cluster then
// stays on the old version. If ctx is done first, the error wraps [ErrOutcomeUnknown] and the upgrade continues.
func (n *Node) Upgrade(ctx context.Context, o UpgradeOptions) (UpgradeResult, error) {
	if o.To == 0 {
		return UpgradeResult{}, fmt.Errorf("ha: upgrade: %w: To is required", ErrInvalid)
	}
	u, err := n.agent.Upgrade(ctx, api.UpgradeRequest{To: o.To, BinDir: o.BinDir, DryRun: o.DryRun, Keep: o.Keep})
	if err != nil {
		return UpgradeResult{}, wrapError("upgrade", err)
	}
	tick := time.NewTicker(upgradePollInterval)
	defer tick.Stop()
	for id := u.ID; u.Active(); {
		select {
		case <-ctx.Done():
			return UpgradeResult{}, fmt.Errorf("ha: upgrade: %w: %w", ErrOutcomeUnknown, ctx.Err())
		case <-tick.C:
		}
		if c, err := n.agent.ReadCluster(ctx); err == nil { // The upgrade outlasts a DCS outage.
			u = c.Upgrade
		}
		if u.ID != id {
			return UpgradeResult{}, fmt.Errorf("ha: upgrade: %w: its record in the DCS was replaced", ErrOutcomeUnknown)
		}
	}
	switch u.State {
	case cluster.OperationFailed:
		return UpgradeResult{}, fmt.Errorf("ha: upgrade: %w: %s", ErrFailed, strings.Join(u.Errors, "; "))
	case cluster.UpgradeReverted:
		return UpgradeResult{}, fmt.Errorf("ha: upgrade: %w: it was reverted to %s", ErrFailed, u.RevertTo)
	}
	return UpgradeResult{PredictedOutage: u.PredictedOutage, Warnings: u.Warnings}, nil
}

// CancelUpgrade abandons the upgrade in progress, and returns when that is stored in the DCS. It returns [ErrRejected] if
// there is none or it has passed its commit point.
func (n *Node) CancelUpgrade(ctx context.Context) error {
	_, err := n.agent.Upgrade(ctx, api.UpgradeRequest{Cancel: true})
	return wrapError("cancel upgrade", err)
}

// CleanUpUpgrade makes all members remove the files of the old version, which the next upgrade requires. A member that
// was kept on the old version is cloned. It returns when the request is stored in the DCS.
func (n *Node) CleanUpUpgrade(ctx context.Context) error {
	_, err := n.agent.Upgrade(ctx, api.UpgradeRequest{Cleanup: true})
	return wrapError("clean up upgrade", err)
}

// RevertUpgrade makes a member that still has the old version the leader. Every commit since the upgrade is lost. It
// returns when the request is stored in the DCS, or [ErrRejected] while the cluster has a leader or if the member also
// lacks commits from before the upgrade.
func (n *Node) RevertUpgrade(ctx context.Context, member string) error {
	_, err := n.agent.Upgrade(ctx, api.UpgradeRequest{RevertTo: member})
	return wrapError("revert upgrade", err)
}
