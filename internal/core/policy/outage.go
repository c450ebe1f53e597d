package policy

import "fmt"

// decideDuringDCSOutage decides while the DCS is unreachable, which does not mean that the lease is lost. A leader
// serves until it must be fenced, or continues on failsafe grants. A replica keeps running, and is not promoted. A
// fenced primary is restarted read-only, and one that crashes while it has grants recovers in place.
func decideDuringDCSOutage(v View, c Config) Decision {
	d := Decision{Reason: ReasonDCSUnreachable, Wake: dcsRetryInterval}
	switch {
	case !v.Store.Known:
		d.Detail = "the DCS has been unreachable since the agent started"
		return d
	case v.Lease.Open:
		left := v.Lease.Remaining - v.Self.FenceHeadStart
		d.Detail = fmt.Sprintf("the DCS has been unreachable for %v; this node remains the leader for another %v",
			roundForDisplay(v.Store.SinceRead),
			roundForDisplay(left))
		d.Wake = min(dcsRetryInterval, max(left, 0)/3)
		if mayRecoverOnGrants(v, c) {
			d.Reason, d.Detail = ReasonRestarting, "PostgreSQL has crashed during a DCS outage; starting it as primary"
			return StartTaskUnlessBackingOff(v, TaskStartPrimary, d, StartPrimary{})
		}
		return d
	}
	d.Detail = fmt.Sprintf("the DCS has been unreachable for %v", roundForDisplay(v.Store.SinceRead))
	// A fenced primary is brought back for read-only queries, which would otherwise fail for the whole outage.
	startable := v.Server.isStoppedWithData() && !v.Server.Incomplete.Applies()
	if startable && v.LastTask.Kind == TaskFence && !c.Dynamic.Pause {
		d.Detail += "; starting PostgreSQL read-only, without an upstream"
		return StartTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{})
	}
	// The upstream may return with a remote cluster's WAL under the same timeline ID, and without slots it cannot keep this replica
	// out (invariant I10). In failsafe mode, the leader's commits may depend on the reconnection.
	isUnprotected := v.Self.WithoutSlots && v.Server.UpstreamLost && !c.Dynamic.FailsafeMode
	if isUnprotected && v.Server.isResponsiveReplica() && v.Server.Upstream != NoUpstream && !c.Dynamic.Pause {
		d.Actions = []Action{Follow{}}
	}
	// Other members may still reach the DCS. Their failover would be blocked if it needs this synchronous standby to
	// disconnect from the old leader too.
	holderMayBeGone := v.Lease.MayAcquire() && v.Failsafe.GrantedTo == ""
	if holderMayBeGone && SyncStandbysMustDisconnect(v, c) && !c.Dynamic.Pause {
		if leave, ok := disconnectFromExpiredLeader(v, c); ok {
			return leave
		}
		d.PollPeers = !PeersPolledRecently(v)
	}
	return d
}

// mayRecoverOnGrants reports whether a leader in failsafe mode may restart its crashed primary without the DCS.
//
// Safety: the guard starts a primary only in the open epoch and before the deadline, which grants extend as a renewal does
// (rules R7, R12). The server must continue its timeline, because a promotion would have to be announced in the lease record.
func mayRecoverOnGrants(v View, c Config) bool {
	// If the start could not confirm the end of the WAL, it is tried again, because the usual remedy is a promotion.
	if v.LastTask.Ago >= c.Dynamic.LoopWait {
		v.Server.Rollback.Unconfirmed = false
	}
	_, isForeign := refuseForeignData(v, c)
	hasGrants := v.Lease.IsHeldByThisNode() && v.Failsafe.Extended && !leaseExpiresSoon(v)
	isManaged := !c.Dynamic.Pause && !v.plannedStatus().MayStopPrimary
	isDamaged := isForeign || v.Server.Incomplete.Applies() || IsRolledBack(v)
	canStart := v.Server.isStoppedWithData() && !isDamaged && mayContinueTimeline(v)
	return hasCrashed(v) && hasGrants && isManaged && canStart
}

// hasFailedWithoutDCS reports whether a leader that cannot reach the DCS has a server that is down and will not recover soon. With
// the DCS, it would release the lease. Without it, grants would keep the other members from replacing it for ever.
func hasFailedWithoutDCS(v View, c Config) bool {
	s := v.Server
	if v.Store.IsReachable() || s.Responsive || s.DownFor == 0 {
		return false
	}
	isStarting := s.Process != ProcessNone || v.Task.Kind != TaskNone
	cannotStart := !isStarting && !mayRecoverOnGrants(v, c)
	isHopeless := cannotStart || v.Self.StepDown.Applies() || s.HasNoData() || s.Data == DataInvalid
	// A server that rejects the agent's login may be serving applications.
	isOverdue := s.DownFor > max(primaryStartTimeout(v, c), unresponsiveTimeout) && !s.LockedOut.Applies()
	return isHopeless && s.DownFor > c.Dynamic.LoopWait || isOverdue
}

// memberThatReachesDCS returns a member that has read the DCS well after this leader's last renewal, or "". If there is none, no
// member could take over, and the leader keeps its grants in case its server recovers.
func memberThatReachesDCS(v View, c Config) string {
	for _, p := range v.Peers {
		if p.Reachable && !p.Patroni && p.Age+p.StoreAge < min(c.Dynamic.TTL, v.Lease.SinceRenewal/2) {
			return p.Name
		}
	}
	return ""
}
