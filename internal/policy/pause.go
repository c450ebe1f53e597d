package policy

import (
	"fmt"
	"time"
)

// decideWhilePaused decides while the cluster is paused (Patroni's maintenance mode). The leader renews its lease, and
// a member acquires the lease only if an unscheduled request names it, or an operator has started the last leader's
// primary again. PostgreSQL is neither started nor stopped,
// except to complete an operator's request. The guard has no deadline meanwhile.
func decideWhilePaused(v View, c Config) Decision {
	otherLeader := v.Cluster.Leader.Name != "" && v.Cluster.Leader.Name != v.Self.Name
	demoted := v.LastTask.Kind == TaskDemote && v.Server.Process == ProcessNone
	rejoining := v.LastTask.Kind == TaskFindWALEnd || v.LastTask.Kind == TaskRewind
	switch {
	case v.Lease.Open && v.Lease.Verdict == VerdictHeld && isStandbyClusterReplica(v) && v.Server.Process == ProcessRunning:
		d := decideAsStandbyLeader(v, c)
		d.Detail = "the cluster is paused; " + d.Detail
		if d.Reason == ReasonDiverged || d.Reason == ReasonWALMissing {
			d.Actions = nil
		}
		return d
	case v.Lease.Open && v.Lease.Verdict == VerdictHeld:
		return decidePausedLeader(v, c)
	case v.Server.StartPending && v.Server.Process == ProcessNone && otherLeader:
		d := decideAsFollower(v, c)
		d.Detail = "starting PostgreSQL on request while the cluster is paused; " + d.Detail
		return d
	case (demoted || rejoining) && otherLeader:
		d := decideAsFollower(v, c)
		d.Detail = "completing a switchover while the cluster is paused; " + d.Detail
		return d
	case mayResumeAsLeader(v) && v.Cluster.Leader.Name == "" && v.Server.Process == ProcessNone:
		d := decideWithoutLeader(v, c)
		d.Detail = "completing a switchover while the cluster is paused; " + d.Detail
		return d
	case failoverNamesThisNode(v) && v.Cluster.Leader.Name == "" && v.Lease.mayAcquire():
		if last := resumableLastLeader(v, c); missingWALBytes(v) > 0 && last != "" && !failoverOverridesChecks(v, c) {
			return awaitLastLeader(v, last)
		}
		if why := whySelfIneligible(v, c, missingWALBytes(v) == 0 || failoverOverridesChecks(v, c)); why != "" {
			return skipLeaderRace(v, ReasonNotEligible, "the cluster is paused, and this node is the requested candidate "+
				"but cannot be promoted: "+why)
		}
		return acquireLease(v, c, "this node is the requested candidate in a paused cluster")
	}
	if v.Server.Role == RoleReplica && v.Server.Process == ProcessRunning && v.Cluster.Leader.Name != "" &&
		v.Cluster.Leader.Name != v.Self.Name {
		d := keepStreaming(v, c, v.Cluster.Leader.Name)
		d.Detail = "the cluster is paused; " + d.Detail
		if d.Reason == ReasonDiverged {
			d.Actions = nil
		}
		return d
	}
	if d, ok := reacquireForManualStart(v, c); ok {
		return d
	}
	what := "replica"
	if v.Server.Role == RolePrimary {
		what = "primary without the lease"
	} else if v.Server.Process == ProcessNone {
		what = "stopped"
	}
	return Decision{Reason: ReasonPaused, Detail: fmt.Sprintf("the cluster is paused; PostgreSQL is not managed (%s)", what)}
}

// decidePausedLeader keeps the lease while the cluster is paused. It releases the lease if PostgreSQL is no longer the
// primary or pre_promote refused the promotion, so that a request can name another member. A promotion that failed for
// another reason is retried. The lease is not released while a server runs whose promotion the guard has authorized.
func decidePausedLeader(v View, c Config) Decision {
	d := Decision{Reason: ReasonPausedLeader, Detail: fmt.Sprintf("the cluster is paused; this node is the leader (epoch %d)",
		v.Lease.Epoch)}
	switch {
	case v.Server.Role == RolePrimary:
		if s, ok := handleSwitchover(v, c); ok {
			return s
		}
	case v.Server.Process == ProcessRunning && v.Server.Role == RoleReplica && v.Server.Upstream == "?" &&
		v.Lease.Metadata.Promotion.ID == "":
		d.Detail += " and will be promoted when the cluster is resumed, because standby_cluster was removed"
	case v.Server.Process == ProcessRunning && v.Server.Role == RoleReplica &&
		(v.LastTask.Kind != TaskPromote || v.LastTask.Failed != ""):
		return decidePromotion(v, c)
	case v.Server.Process == ProcessForeign && v.Server.Role == RoleReplica:
		d.Reason, d.Detail = ReasonReleasing, "the cluster is paused; releasing the lease because PostgreSQL was "+
			"started as a replica outside pgregent"
		d.Actions = []Action{Release{}}
		return d
	case v.Server.Process == ProcessNone && (v.Server.StartPending || stoppedBySwitchover(v)):
		return decideAsLeader(v, c)
	case v.Server.Process == ProcessNone:
		d.Reason, d.Detail = ReasonReleasing, "the cluster is paused; releasing the lease because PostgreSQL is not running"
		d.Actions = []Action{Release{}}
		return d
	}
	return d
}

// stoppedBySwitchover reports whether PostgreSQL is down because of a failed switchover, and not because an operator
// stopped it.
func stoppedBySwitchover(v View) bool {
	switch v.LastTask.Kind {
	case TaskDemote, TaskFindWALEnd, TaskSendWAL:
		return v.LastTask.Ago < time.Minute
	case TaskStartPrimary:
		return v.LastTask.Failed != ""
	}
	return false
}
