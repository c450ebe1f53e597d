package ha

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/api"
)

// RollingRestartOptions configures [Node.StartRollingRestart]. The zero value restarts all members now.
type RollingRestartOptions struct {
	// At, if not zero, schedules the rolling restart. It must be in the future.
	At time.Time
	// IfPending restarts only the members that have a pending parameter change or newer PostgreSQL binaries.
	IfPending bool
	// AllowDegraded allows the restart of the only synchronous standby. Commits are not replicated meanwhile, or are
	// blocked under synchronous_mode_strict.
	AllowDegraded bool
	// Timeout limits the restart of each member, and each wait for the members to catch up. It is rounded up to
	// seconds, and defaults to ten minutes.
	Timeout time.Duration
	// DryRun checks the request and returns its steps without storing it.
	DryRun bool
}

// RollingRestartState is the state of a rolling restart.
type RollingRestartState string

// States of a rolling restart.
const (
	RollingRestartNone      RollingRestartState = ""        // none has been requested
	RollingRestartPlanned   RollingRestartState = "planned" // the result of a dry run
	RollingRestartScheduled RollingRestartState = "scheduled"
	RollingRestartRunning   RollingRestartState = "running"
	RollingRestartDone      RollingRestartState = "done"
	RollingRestartFailed    RollingRestartState = "failed"
	RollingRestartCanceled  RollingRestartState = "canceled"
)

// RestartMethod is how a rolling restart restarts a member.
type RestartMethod string

// Restart methods.
const (
	RestartStandby      RestartMethod = "standby"    // a member other than the leader is restarted
	RestartBySwitchover RestartMethod = "switchover" // the leader hands over and starts again as a standby
	RestartInPlace      RestartMethod = "in_place"   // the leader is restarted and remains the leader
)

// RestartStep is the restart of one member in a rolling restart.
type RestartStep struct {
	Member string
	Method RestartMethod
}

// RollingRestart describes a rolling restart at one point in time.
type RollingRestart struct {
	State       RollingRestartState
	Error       string    // why it failed
	RequestedAt time.Time // distinguishes it from other rolling restarts
	ScheduledAt time.Time // zero if it was not scheduled
	Restarted   []string  // the members that have been restarted, in order
	// Current is the step in progress. It is zero between two steps.
	Current RestartStep
	// Remaining lists the steps after Current. They change if the leader or the pending settings do.
	Remaining []RestartStep
}

// StartRollingRestart restarts the members one at a time: normally the standbys, each of which catches up before the
// next, and then the leader by a switchover. It returns as soon as the request is stored in the DCS. The members carry
// it out, even if this program exits; follow the progress with [Node.RollingRestart].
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
		AllowDegraded: o.AllowDegraded, Timeout: o.Timeout, DryRun: o.DryRun})
	if err != nil {
		return RollingRestart{}, wrapError("rolling restart", err)
	}
	return newRollingRestart(status), nil
}

// RollingRestart reads the progress of the current rolling restart from the DCS, or the outcome of the last one. Its
// error wraps [ErrUnavailable].
func (n *Node) RollingRestart(ctx context.Context) (RollingRestart, error) {
	c, err := n.agent.ReadCluster(ctx)
	if err != nil {
		return RollingRestart{}, fmt.Errorf("ha: rolling restart: %w: %w", ErrUnavailable, err)
	}
	return newRollingRestart(api.NewRollingRestartStatus(c, c.RollingRestart)), nil
}

// CancelRollingRestart cancels a rolling restart that is scheduled or in progress, or dismisses a failed one. A member
// that has begun to shut down completes its step. It returns [ErrRejected] if there is nothing to cancel.
func (n *Node) CancelRollingRestart(ctx context.Context) error {
	existed, err := n.agent.CancelRollingRestart(ctx)
	if err == nil && !existed {
		err = fmt.Errorf("%w: none is scheduled or in progress", ErrRejected)
	}
	return wrapError("cancel rolling restart", err)
}

func newRollingRestart(s api.RollingRestartStatus) RollingRestart {
	r := RollingRestart{State: RollingRestartState(s.State), Error: s.Error, RequestedAt: s.RequestedAt,
		ScheduledAt: s.ScheduledAt, Restarted: s.Restarted,
		Current: RestartStep{Member: s.Current.Member, Method: RestartMethod(s.Current.Method)}}
	for _, step := range s.Remaining {
		r.Remaining = append(r.Remaining, RestartStep{Member: step.Member, Method: RestartMethod(step.Method)})
	}
	return r
}
