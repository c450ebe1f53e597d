package ha

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// RollingRestartOptions configures [Node.StartRollingRestart]. The zero value restarts all members now.
type RollingRestartOptions = admin.RollingRestartOptions

// RollingRestart describes a rolling restart at one point in time. Package admin defines its states and methods.
type RollingRestart = admin.RollingRestart

// StartRollingRestart restarts the members one at a time: normally the standbys, each of which catches up before the
// next, and then the leader by a switchover. It returns as soon as the request is stored in the DCS. The members carry
// it out, even if this program exits; follow the progress with [Node.RollingRestartStatus].
//
// It returns [ErrRejected] if the cluster is paused, has a Patroni member or a member that is down, or is busy with
// another planned operation, and if the only synchronous standby would be restarted without AllowDegraded.
func (n *Node) StartRollingRestart(ctx context.Context, o RollingRestartOptions) (RollingRestart, error) {
	switch {
	case o.Timeout < 0:
		return RollingRestart{}, fmt.Errorf("ha: rolling restart: %w: Timeout is negative", ErrInvalid)
	case !o.At.IsZero() && o.At.Before(time.Now()):
		return RollingRestart{}, fmt.Errorf("ha: rolling restart: %w: At is in the past", ErrInvalid)
	}
	status, err := n.agent.StartRollingRestart(ctx, api.RollingRestartRequest{At: o.At, Pending: o.IfPending,
		AllowDegraded: o.AllowDegraded, Timeout: o.Timeout, DryRun: o.DryRun, Author: author})
	if err != nil {
		return RollingRestart{}, wrapError("rolling restart", err)
	}
	return newRollingRestart(status), nil
}

// RollingRestartStatus reads the progress of the current rolling restart from the DCS, or the outcome of the last one. Its
// error wraps [ErrUnavailable].
func (n *Node) RollingRestartStatus(ctx context.Context) (RollingRestart, error) {
	s, err := ops.Read(ctx, n.agent)
	if err != nil {
		return RollingRestart{}, wrapError("rolling restart", err)
	}
	return newRollingRestart(api.NewRollingRestartStatus(s.Cluster, s.RollingRestart)), nil
}

// CancelRollingRestart cancels a rolling restart that is scheduled or in progress, or dismisses a failed one. A member
// that has begun to shut down completes its step. It returns [ErrRejected] if there is nothing to cancel.
func (n *Node) CancelRollingRestart(ctx context.Context) error {
	existed, err := n.agent.CancelRollingRestart(ctx)
	if err == nil && !existed {
		err = fmt.Errorf("%w: none is scheduled or in progress", admin.ErrNothingToCancel)
	}
	return wrapError("cancel rolling restart", err)
}

func newRollingRestart(s api.RollingRestartStatus) RollingRestart {
	r := RollingRestart{ID: s.ID, State: admin.RollingRestartState(s.State), Error: s.Error, RequestedAt: s.RequestedAt,
		ScheduledAt: s.ScheduledAt, Restarted: s.Restarted,
		Current: admin.RestartStep{Member: s.Current.Member, Method: admin.RestartMethod(s.Current.Method)}}
	for _, step := range s.Remaining {
		r.Remaining = append(r.Remaining, admin.RestartStep{Member: step.Member, Method: admin.RestartMethod(step.Method)})
	}
	return r
}
