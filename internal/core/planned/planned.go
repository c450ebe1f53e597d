// Package planned holds the rules of the operations that the members carry out in several steps: a major upgrade, a restore
// in place and a rolling restart. Like package policy, it is pure. It builds on the failover rules there, which know it only
// as [policy.PlannedOperations]. The scenarios in the testdata directory of that package specify both.
//
// A new operation needs:
//   - A record in package cluster: a key, a case in its decoder, and an entry in operationRecords.
//   - A file here with its inputs, actions and rules, a field of [Operations], calls in the methods of that type, and rows in
//     the table of exclusion.go.
//   - A file in package ops that validates and writes the record. settled.go there waits for operations to end.
//   - A component of the agent that supplies the inputs (view.go) and runs the actions (act.go). The agent also lists the keys
//     that it watches (production.go), the records that it withdraws after a restore of the DCS (dcsstate/repair.go), and
//     the operations that explain an outage (interruption.go).
//   - A case in the scheduler of package backups, if backups must wait for it.
package planned

import (
	"time"

	"github.com/pgregent/pgregent/internal/core/policy"
)

// Operations is what one node knows of its own part in each operation. The cluster's part is the operation's record in
// policy.View.Cluster.
type Operations struct {
	Upgrade        Upgrade
	Restore        Restore
	RollingRestart RollingRestart
}

// view is the input of the rules in this package.
type view struct {
	policy.View
	Operations
}

// Values of policy.Decision.PlannedStep.
const (
	stepOfUpgrade = "upgrade"
	stepOfRestore = "restore"
)

// TakeControl implements policy.PlannedOperations.
func (o Operations) TakeControl(observed policy.View, c policy.Config) (policy.Decision, bool) {
	v := view{observed, o}
	if d, ok := decideUpgrade(v, c); ok {
		return d, true
	}
	return decideRestoreInPlace(v, c)
}

// AddSteps implements policy.PlannedOperations.
func (o Operations) AddSteps(observed policy.View, c policy.Config, d policy.Decision) policy.Decision {
	v := view{observed, o}
	d = addRollingRestartActions(v, c, d)
	d = addOnlineUpgradeSteps(v, c, d)
	return addOnlineRestoreSteps(v, c, d)
}

// Status implements policy.PlannedOperations.
func (o Operations) Status(observed policy.View) policy.PlannedStatus {
	c := observed.Cluster
	mayStopPrimary := c.Upgrade.Active() || c.Restore.Active()
	return policy.PlannedStatus{
		InvolvesAllMembers: mayStopPrimary || c.RollingRestart.InProgress(),
		MayStopPrimary:     mayStopPrimary,
		TaskStopsServer:    observed.Task.Kind == TaskInstallCopy,
		RequestsRestart:    isOwnTurnToRestart(view{observed, o}),
		DelaysReturnToSite: WhyOperationBlocked(c, OpReturnToSite, time.Time{}) != "",
		RestartRefusal:     WhyOperationBlocked(c, OpMemberRestart, time.Time{}),
	}
}
