package policy

// PlannedOperations is how upgrades, restores in place and rolling restarts take part in a decision. Package planned implements
// it. Like Decide, its methods are pure functions. Data from before a completed upgrade or restore is a matter for the failover
// rules themselves; see acquire.go and lineage.go.
type PlannedOperations interface {
	// TakeControl returns the decision of an operation that needs PostgreSQL or its data directory for itself, or false if
	// the failover rules apply. It is not called while a task runs or a primary must be fenced.
	TakeControl(v View, c Config) (Decision, bool)
	// AddSteps adds to any decision the steps that leave PostgreSQL to the failover rules. It replaces d only if that has no
	// actions.
	AddSteps(v View, c Config, d Decision) Decision
	// Status says what the failover rules must allow for meanwhile.
	Status(v View) PlannedStatus
}

// PlannedStatus is the effect of the planned operations on the other rules. The zero value means none.
type PlannedStatus struct {
	InvolvesAllMembers bool   // the members should keep their roles and their servers
	MayStopPrimary     bool   // a primary that is down may have been stopped for a cutover, so only the DCS can tell whether to start it
	TaskStopsServer    bool   // the running task terminates all processes of the local server
	RequestsRestart    bool   // it is this node's turn to restart, unless the cluster is paused
	DelaysReturnToSite bool   // the leader must not hand over to preferred_site now
	RestartRefusal     string // why an operator may not restart this node now, with a remedy
}

// RenewingAction is an action of a planned operation whose transaction also renews the lease.
type RenewingAction interface {
	Action
	RenewsLease()
}

// applyPlannedOperations is the only place at which a planned operation can change a decision. d is the decision of the
// failover rules, and isUrgent reports whether it comes from fenceOrSuperviseTask.
//
// Safety: an operation cannot displace a fence, and the renewal of the lease is added afterwards. It acquires the lease only
// through decideAcquisition, like any other rule.
func applyPlannedOperations(v View, c Config, d Decision, isUrgent bool) Decision {
	if v.Planned == nil {
		return d
	}
	// An operation can leave a data directory that the failover rules would start, or take for another cluster's. It also
	// displaces the agent's shutdown, so that a stopping leader ends its cutover first.
	if !isUrgent {
		if own, ok := v.Planned.TakeControl(v, c); ok {
			d = own
		}
	}
	return v.Planned.AddSteps(v, c, d)
}

func (v View) plannedStatus() PlannedStatus {
	if v.Planned == nil {
		return PlannedStatus{}
	}
	return v.Planned.Status(v)
}
