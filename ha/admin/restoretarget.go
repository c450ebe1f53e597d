package admin

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/backup"
)

// RestoreTarget is a point in the cluster's history. At most one of Time, LSN, XID, Name, Ago and BeforeDrop may be set.
// The zero value selects the latest commit.
type RestoreTarget struct {
	backup.Target
	// Ago selects the time that precedes the request by this much, according to a member's clock.
	Ago time.Duration `json:"ago_ns,omitempty"`
	// BeforeDrop selects the moment before this table of Database was last dropped. It is a name as in SQL, with or without
	// a schema. Without Database, it may also be the name of a database, and the later drop counts. The search takes about as
	// long as a restore.
	BeforeDrop string `json:"before_drop,omitempty"`
	// Database is the database of BeforeDrop, by default postgres.
	Database string `json:"database,omitempty"`
}

// Validate returns an error that wraps [ErrInvalid] if the target is invalid in any cluster.
func (t RestoreTarget) Validate() error { return api.RestoreTarget(t).Validate() }

// resolveRestoreTarget returns the member that has planned the restore of a target, and a recovery whose target has neither a
// relative time nor a table. If member is empty, it is chosen as for a copy.
func (c *Client) resolveRestoreTarget(ctx context.Context, t RestoreTarget, member string, progress ProgressFunc) (string, backup.Recovery, error) {
	ctx, release := c.withCancelOnClose(ctx)
	defer release()
	// The lifetime only matters if this process dies before it has removed the plan.
	request := api.CopyRequest{RestoreTarget: api.RestoreTarget(t), PlanOnly: true, Keep: memberRestartTimeout}
	m, plan, err := c.requestCopy(ctx, request, member, progress)
	if err != nil {
		return "", backup.Recovery{}, err
	}
	_ = c.discardCopyOn(ctx, m, plan.ID) // Otherwise it expires.
	return m.Name, plan.Recovery, nil
}
