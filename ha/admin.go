package ha

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// SwitchoverOptions configures [Node.Switchover]. The zero value switches over to the best replica immediately.
type SwitchoverOptions = admin.SwitchoverOptions

// Switchover stops the primary gracefully and promotes a replica. It returns the name of the new leader once that member
// has been promoted. This may be another member than the candidate, if the candidate failed meanwhile. A scheduled
// switchover returns an empty name as soon as it is stored in the DCS.
//
// Switchover waits while the leader prepares the switchover, which takes at most five minutes, and while it shuts down.
// It then waits for at most 20 seconds or twice loop_wait, whichever is longer. After that, or when ctx is done, it
// returns [ErrOutcomeUnknown] and the switchover continues. A request that no member has begun by then, nor ten seconds
// after a ttl, is withdrawn unless ctx is done.
func (n *Node) Switchover(ctx context.Context, o SwitchoverOptions) (leader string, err error) {
	if o.Leader == "" {
		c, err := ops.Read(ctx, n.agent)
		if err != nil {
			return "", wrapError("switchover", err)
		}
		if c.Leader.Name == "" {
			return "", fmt.Errorf("ha: switchover: %w: the cluster has no leader", ErrRejected)
		}
		o.Leader = c.Leader.Name
	}
	request := cluster.Failover{Leader: o.Leader, Candidate: o.Candidate, ScheduledAt: o.At, AllowDegraded: o.AllowDegraded}
	if o.Candidate == "" {
		request.Site = o.Site
	}
	return n.changeLeader(ctx, ops.Switchover, request)
}

// Failover promotes candidate even if the cluster has no leader, or if the candidate lags or is not a synchronous
// standby. Commits that the candidate has not received are lost; prefer [Node.Switchover] while the primary is healthy.
// The results are those of Switchover. If there is no leader, Failover may also wait for the lease to expire.
func (n *Node) Failover(ctx context.Context, candidate string) (leader string, err error) {
	return n.changeLeader(ctx, ops.Failover, cluster.Failover{Candidate: candidate})
}

func (n *Node) changeLeader(ctx context.Context, kind ops.LeaderChangeKind, request cluster.Failover) (leader string, err error) {
	if err = ops.ValidateLeaderChange(kind, request, n.agent.Report().Paused, time.Now()); err == nil {
		leader, err = ops.ChangeLeader(ctx, n.agent, kind, request)
	}
	return leader, wrapError(string(kind), err)
}

// Pause puts the cluster into maintenance mode, in which no member is promoted, started or stopped automatically. It
// returns when the setting is stored in the DCS; each member reports [Status.Paused] after its next HA cycle. Pausing a
// paused cluster does nothing.
func (n *Node) Pause(ctx context.Context) error {
	return wrapError("pause", ops.SetPaused(ctx, n.agent, true, author))
}

// Resume ends maintenance mode. Like [Node.Pause], it does not wait for the members. It returns [ErrRejected] if resuming
// would stop a primary that was upgraded by another tool.
func (n *Node) Resume(ctx context.Context) error {
	return wrapError("resume", ops.Resume(ctx, n.agent, author))
}

// PatchConfig merges patch into the cluster's dynamic configuration, like PATCH /config. Nested maps are merged, and a
// nil value removes a setting. It returns when the result is stored in the DCS, or [ErrInvalid] if the patch introduces
// an invalid or unsupported value.
func (n *Node) PatchConfig(ctx context.Context, patch map[string]any) error {
	_, err := ops.ChangeConfig(ctx, n.agent, ops.ConfigChange{Patch: patch, Author: author, Check: n.agent.CheckConfigSupported})
	return wrapError("patch configuration", err)
}

// RestartOptions configures [Node.Restart]. The zero value restarts unconditionally.
type RestartOptions = admin.RestartOptions

// Restart restarts this node's PostgreSQL server and returns when it is running again. A primary keeps its lease and its
// timeline. If ctx is done first, Restart returns [ErrOutcomeUnknown], and a restart that the node has accepted continues.
// A scheduled restart returns at once, and is lost if Run returns before it is due.
func (n *Node) Restart(ctx context.Context, o RestartOptions) error {
	request, err := ops.NewRestartRequest(ops.RestartOptions{At: o.At, IfRole: string(o.IfRole), IfVersionBelow: o.IfVersionBelow,
		IfPending: o.IfPending, Timeout: o.Timeout}, n.agent.Report().Paused)
	if err = cmp.Or(err, ops.CheckRestartTime(o.At, time.Now())); err == nil {
		err = ops.Restart(ctx, n.agent, request)
	}
	return wrapError("restart", err)
}

// ReinitializeOptions configures [Node.Reinitialize].
type ReinitializeOptions = admin.ReinitializeOptions

// Reinitialize moves this replica's data directory aside and clones another member. It returns as soon as the request is
// accepted; follow the progress with [Node.Status]. It returns [ErrRejected], without stopping the server, if this node
// is the leader, the cluster has no leader, or a preflight check of the clone fails.
func (n *Node) Reinitialize(o ReinitializeOptions) error {
	return wrapError("reinitialize", n.agent.Reinitialize(api.ReinitializeRequest{Force: o.Force, FromLeader: o.FromLeader}))
}

// author identifies a Node in the records that its methods write to the DCS.
const author = "ha.Node"

func wrapError(operation string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("ha: %s: %w", operation, err)
}
