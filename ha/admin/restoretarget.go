package admin

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/postgres/backup"
)

// RestoreTarget is a point in the cluster's history. At most one of Time, LSN, XID, Name, Ago and BeforeDrop may be set.
// The zero value selects the latest commit.
type RestoreTarget struct {
	backup.Target
	// Ago selects the time that precedes the request by this much, according to a member's clock.
	Ago time.Duration `json:"ago_ns,omitempty"`
	// BeforeDrop selects the moment before this table of Database was last dropped. It is a name as in SQL, with or without
	// a schema. The search takes about as long as a restore.
	BeforeDrop string `json:"before_drop,omitempty"`
	// Database is the database of BeforeDrop, by default postgres.
	Database string `json:"database,omitempty"`
}

// Validate returns an error that wraps [ErrInvalid] if the target is invalid in any cluster.
func (t RestoreTarget) Validate() error { return api.RestoreTarget(t).Validate() }

// ResolveOptions configures [Client.ResolveRestoreTarget].
type ResolveOptions struct {
	Target RestoreTarget
	// Member names the member that reads the repository. By default it is chosen as for [Client.CreateCopy].
	Member   string
	Progress ProgressFunc
}

// ResolvedTarget is the result of [Client.ResolveRestoreTarget].
type ResolvedTarget struct {
	// Recovery names the backup and the point. Its Target has neither a relative time nor a table.
	Recovery backup.Recovery
	// DroppedAt is the time of the commit that [RestoreTarget.BeforeDrop] has found.
	DroppedAt time.Time
	// Member is the member that has resolved the target.
	Member string
}

// ResolveRestoreTarget returns how a target would be restored. It needs the admin role. If the target may be newer than the
// archive, the leader first archives its WAL. Only ctx limits the wait while the member responds.
//
// The error wraps [ErrRejected] if the target cannot be restored, and then says what can.
func (c *Client) ResolveRestoreTarget(ctx context.Context, o ResolveOptions) (ResolvedTarget, error) {
	ctx, release := c.withCancelOnClose(ctx)
	defer release()
	// The lifetime only matters if this process dies before it has removed the plan.
	request := api.CopyRequest{RestoreTarget: api.RestoreTarget(o.Target), PlanOnly: true, Keep: memberRestartTimeout}
	m, plan, err := c.requestCopy(ctx, request, o.Member, o.Progress)
	if err != nil {
		return ResolvedTarget{}, err
	}
	_ = c.discardCopyOn(ctx, m, plan.ID) // Otherwise it expires.
	return ResolvedTarget{Recovery: plan.Recovery, DroppedAt: plan.DroppedAt, Member: m.Name}, nil
}
