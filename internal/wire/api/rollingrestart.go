package api

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/core/planned"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// DefaultRollingRestartTimeout allows for a preparation and a start that each use up their default timeouts.
const DefaultRollingRestartTimeout = 10 * time.Minute

// RollingRestartRequest asks for a restart of all members, one at a time.
type RollingRestartRequest struct {
	At            time.Time     // zero means immediately
	Pending       bool          // restart only members with a pending parameter change or newer binaries
	AllowDegraded bool          // the only synchronous standby may be restarted
	Timeout       time.Duration // for each step; zero means DefaultRollingRestartTimeout
	DryRun        bool          // check and plan only
	Author        string        // who made the request; for display only
}

// RollingPlanned is the state in the result of a dry run. RollingScheduled is that of a rolling restart that has not
// begun. The other states are those of cluster.RollingRestart.
const (
	RollingPlanned   = "planned"
	RollingScheduled = "scheduled"
)

// RollingRestartStatus describes a rolling restart. It is the body of the responses of /rolling-restart.
type RollingRestartStatus struct {
	ID          string    `json:"id"` // distinguishes it from the cluster's other rolling restarts
	State       string    `json:"state"`
	Error       string    `json:"error,omitempty"`
	RequestedAt time.Time `json:"requested_at"`
	ScheduledAt time.Time `json:"scheduled_at,omitzero"`
	Restarted   []string  `json:"restarted,omitempty"`
	// Current is the step in progress. Remaining lists the steps after it, as far as they can be foreseen.
	Current   RestartStep   `json:"current,omitzero"`
	Remaining []RestartStep `json:"remaining,omitempty"`
	// Warning is set if the remaining steps restart the only synchronous standby.
	Warning string `json:"warning,omitempty"`
}

// RestartStep is the restart of one member.
type RestartStep struct {
	Member string `json:"member"`
	Method string `json:"method"` // see cluster.RestartStep
}

// NewRollingRestartStatus describes the record r in the cluster c.
func NewRollingRestartStatus(c cluster.Cluster, r cluster.RollingRestart) RollingRestartStatus {
	s := RollingRestartStatus{ID: r.ID, State: string(r.State), Error: r.Failure(), RequestedAt: r.RequestedAt, ScheduledAt: r.ScheduledAt,
		Restarted: r.Restarted, Current: RestartStep{Member: r.Step.Member, Method: r.Step.Method}}
	if !r.Active() {
		return s
	}
	if !r.InProgress() {
		s.State = RollingScheduled
	}
	plan := planned.PlanRollingRestart(c, r)
	s.Warning = planned.DescribeSyncStandbyImpact(c, plan)
	if i := slices.IndexFunc(plan, func(step cluster.RestartStep) bool { return step.Member == r.Step.Member }); i >= 0 {
		plan = slices.Delete(plan, i, i+1)
	}
	for _, step := range plan {
		s.Remaining = append(s.Remaining, RestartStep{Member: step.Member, Method: step.Method})
	}
	return s
}
