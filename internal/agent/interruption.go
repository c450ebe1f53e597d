package agent

import (
	"time"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/api"
)

const (
	// plannedOperationTimeout is how long a planned operation may take, from the shutdown until the member is back in
	// service.
	plannedOperationTimeout = 30 * time.Second
	// standbyReconnectTimeout is how long the standbys then have to reconnect and become synchronous. A WAL receiver
	// retries every five seconds by default.
	standbyReconnectTimeout = 6 * time.Second
)

// plannedOperationTracker follows a switchover, restart or upgrade, so that a health check can tell the interruption from a
// failure. No decision depends on it.
type plannedOperationTracker struct {
	operation api.PlannedOperation
	until     time.Time
	wasLeader bool // the member was the leader in the previous report
}

// update derives the planned operation from a new report, and stores it in that report.
func (t *plannedOperationTracker) update(r *api.Report) {
	kind := plannedOperationKind(r)
	inProgress := t.operation.Kind != "" && !t.operation.Settling
	switch {
	case kind != "" && !inProgress:
		t.operation = api.PlannedOperation{Kind: kind, Began: r.LoopAt, OfLeader: t.wasLeader || r.IsLeader}
		t.until = r.LoopAt.Add(plannedOperationTimeout)
		if r.Cluster.Upgrade.Active() {
			t.until = t.until.Add(2 * r.Cluster.Upgrade.PredictedOutage)
		}
	case kind == "" && inProgress:
		if isWritableOrReplicating(r) {
			t.operation.Settling = true
			t.until = r.LoopAt.Add(standbyReconnectTimeout)
		}
	}
	t.wasLeader = r.IsLeader
	r.Planned = t.operation
	r.PlannedUntil = t.until
}

// plannedOperationKind names the operation for which PostgreSQL is being stopped, or returns "". The preparation of a
// switchover or restart is not a task and does not count, because it interrupts nothing.
func plannedOperationKind(r *api.Report) string {
	switch reason := policy.Reason(r.Reason); {
	case r.Cluster.InUpgradeCutover():
		return "upgrade"
	case r.Cluster.InRestoreCutover(), reason == policy.ReasonRestoring:
		return "restore"
	case r.Task == "":
	case reason == policy.ReasonUpgrading:
		return "upgrade"
	case reason == policy.ReasonSwitchover:
		return "switchover"
	case reason == policy.ReasonRestartRequested:
		return "restart"
	}
	return ""
}

func isWritableOrReplicating(r *api.Report) bool {
	isUp := r.Task == "" && r.Server.Responding
	hasRole := r.Writable || r.ReplicationState() != ""
	return isUp && hasRole
}
