package policy

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/dynconfig"
)

// Config holds the inputs of a decision other than the View: the dynamic configuration in effect.
type Config struct {
	Dynamic dynconfig.Dynamic
}

// The HA loop runs immediately when an event occurs. These intervals apply when none does.
const (
	maxProbeAge             = 5 * time.Second        // the leader's TimelineInfo is fetched again after this long
	leaderlessCycleInterval = 250 * time.Millisecond // between HA cycles while there is no leader; adds to the downtime
	dcsRetryInterval        = 500 * time.Millisecond // between retries during a DCS outage
)

// Decide returns what the node should do next. It is a pure function and is safe for concurrent use.
//
// Fencing a primary that must not run has the highest priority. Next, a running task is left to finish. Otherwise the
// decision depends on the state of the cluster.
func Decide(v View, c Config) Decision {
	d := addRollingRestart(v, c, awaitInspection(v, decideByState(v, c)))
	d = superviseUpgrade(v, c, refuseFailover(v, c, d))
	d = addLeaseRenewal(v, c, refuseStalledSwitchover(v, d))
	if d.Wake <= 0 {
		d.Wake = c.Dynamic.LoopWait
	}
	d = supervisePreparation(v, c, d)
	if wakeIn := v.Lease.AcquirableIn - v.Lease.TTL/25; wakeIn > 0 && v.Cluster.Sync.Quorum > 0 {
		d.Wake = min(d.Wake, wakeIn) // poll the peers once the old leader can no longer write
	}
	if v.Lease.Open && !c.Dynamic.Pause {
		d.Wake = min(d.Wake, max(v.Lease.Remaining-v.Self.FenceHeadStart, 5*time.Millisecond))
	}
	return d
}

// awaitInspection withholds a verdict on a data directory that has not been inspected yet.
func awaitInspection(v View, d Decision) Decision {
	if v.Server.Uninspected && (d.Reason == ReasonDataProblem || d.Reason == ReasonNotEligible) {
		d.Reason, d.Detail = ReasonBusy, "inspecting the data directory"
	}
	return d
}

func decideByState(v View, c Config) Decision {
	if d, ok := fenceIfLeaseUnsafe(v, c); ok {
		return d
	}
	if d, ok := abortStalledPromotion(v, c); ok {
		return d
	}
	if d, ok := abortDemotionOnFailedDisk(v); ok {
		return d
	}
	if v.Task.Kind != TaskNone {
		return decideWhileTaskRuns(v)
	}
	if d, ok := decideUpgrade(v, c); ok {
		return d
	}
	if v.Stopping {
		return decideShutdown(v, c)
	}
	if v.Store.Failed || !v.Store.Known {
		return decideDuringDCSOutage(v, c)
	}
	if d, ok := refuseForeignData(v, c); ok {
		return d
	}
	if d, ok := cleanUpLease(v, c); ok {
		return d
	}
	if d, ok := handleOperatorRequest(v, c); ok {
		return d
	}
	if d, ok := decideAfterMajorUpgrade(v, c); ok {
		return d
	}
	if d, ok := decideEarlyFailover(v, c); ok {
		return d
	}
	if d, ok := stopIfDataIncomplete(v, c); ok {
		return d
	}
	switch {
	case v.Server.Stopping && v.Server.Process == ProcessRunning:
		// No task supervises this shutdown, and PostgreSQL waits indefinitely for a process that hangs.
		d := Decision{Reason: ReasonBusy, Detail: "completing a shutdown of PostgreSQL that is already in progress"}
		return startTaskUnlessBackingOff(v, TaskStop, d, FinishShutdown{})
	case c.Dynamic.Pause:
		return decideWhilePaused(v, c)
	case v.Lease.Open:
		return decideAsLeader(v, c)
	case v.Cluster.Leader.Name != "" && v.Cluster.Leader.Name != v.Self.Name && !v.Lease.mayAcquire():
		// The acquisition removes a dead holder's leader key (rule R5), so failover does not wait for its DCS session
		// to expire.
		d := decideAsFollower(v, c)
		if in := v.Lease.AcquirableIn; in > 0 {
			d.Wake = minWakeInterval(d.Wake, in)
		}
		return d
	case v.Failsafe.GrantedTo != "":
		if d, ok := followGrantee(v, c); ok {
			return d
		}
		return decideWithoutLeader(v, c)
	case !v.Cluster.Initialize.Valid() && !v.Lease.Present:
		// A lease record proves that the cluster exists. With one, a missing initialize key does not cause a second
		// bootstrap, and the next leader restores the key.
		return decideBootstrap(v, c)
	default:
		return decideWithoutLeader(v, c)
	}
}

// fenceIfLeaseUnsafe fences a primary that has no lease, or whose lease is lost or about to expire.
//
// Safety: this runs before any other rule, and covers every case in which a primary may be running without a lease that
// outlasts the time needed for fencing (invariants I1, I2, I14). The guard enforces the same deadline independently;
// this is the graceful path. A server that runs during TaskInitdb is exempt until another member creates the cluster:
// the task started with no data, so the server belongs to the bootstrap method.
func fenceIfLeaseUnsafe(v View, c Config) (Decision, bool) {
	if v.Task.Kind == TaskFence {
		return Decision{Reason: ReasonFencing, Detail: fmt.Sprintf("fencing of PostgreSQL has been in progress for %v",
			roundForDisplay(v.Task.For)),
			Wake: 100 * time.Millisecond}, true
	}
	fence := func(reason Reason, format string, args ...any) (Decision, bool) {
		why := fmt.Sprintf(format, args...)
		d := Decision{Reason: reason, Detail: why, Actions: []Action{Fence{Why: why}}, Wake: 100 * time.Millisecond}
		if isStandbyClusterReplica(v) { // nothing is running that could acknowledge a write
			d.Actions = []Action{Release{}}
		}
		return d, true
	}
	bootstrapping := v.Task.Kind == TaskInitdb && !v.Cluster.Initialize.Valid()
	primary := v.Server.Role == RolePrimary && !bootstrapping ||
		v.Server.Process == ProcessRunning && v.Server.StartedAs == RolePrimary
	pause := c.Dynamic.Pause
	switch {
	case v.Lease.Verdict == VerdictLost && (!pause || (v.Lease.Held && v.Lease.Holder != v.Self.Name)):
		return fence(ReasonLeaseLost, "lost the lease: the lease record changed (holder %q, local epoch %d)",
			v.Lease.Holder, v.Lease.Epoch)
	case v.Lease.Open && memberWithRecord(v, RecordLaterLeader) != "":
		return fence(ReasonLeaseLost, "lost the lease: %s reports a later leader (local epoch %d)",
			memberWithRecord(v, RecordLaterLeader), v.Lease.Epoch)
	case v.Lease.Verdict == VerdictLeaderForeign && !pause:
		return fence(ReasonLeaseLost, "lost the lease: %q holds the leader key (local epoch %d)",
			v.Cluster.Leader.Name, v.Lease.Epoch)
	case v.Lease.Open && !pause && v.Lease.Remaining <= v.Self.FenceHeadStart:
		since := fmt.Sprintf("for %v", roundForDisplay(v.Lease.SinceRenewal))
		if v.Lease.SinceRenewal > v.Lease.EpochAge { // the agent has restarted and has not renewed the lease since
			since = "in time"
		}
		return fence(ReasonDeadline, "the lease is about to expire: it was not renewed %s (%v left)", since,
			roundForDisplay(v.Lease.Remaining))
	case !pause && whyPrimaryLostWAL(v) != "":
		return fence(ReasonRolledBack, "%s", whyPrimaryLostWAL(v))
	case primary && v.Self.Unfenced != "" && !pause:
		return fence(ReasonIneligibleLeader, "PostgreSQL must not run as primary on this node: %s", v.Self.Unfenced)
	case primary && !v.Lease.Open && v.Task.Kind != TaskDemote &&
		(!pause || (v.Lease.Held && v.Lease.Holder != v.Self.Name)):
		return fence(ReasonNoLease, "PostgreSQL is running as primary, but this node does not hold the lease")
	case v.Server.Process == ProcessOrphans && !v.Lease.Open && v.Task.Kind != TaskDemote && v.Task.Kind != TaskStop &&
		(v.Task.Kind != TaskRestart || v.Task.Member == "") && !pause: // restarting a replica kills the orphans
		return fence(ReasonOrphans, "the postmaster has exited, but some of its backends are still running and could "+
			"acknowledge commits")
	}
	return Decision{}, false
}

// decideWhileTaskRuns decides while a task is running. The task continues unless there is a reason to cancel it.
func decideWhileTaskRuns(v View) Decision {
	d := refuseRestartWhileBusy(v, Decision{Reason: ReasonBusy, Detail: fmt.Sprintf("task in progress: %s", taskName(v.Task))})
	if v.Stopping && (v.Task.Kind == TaskClone || v.Task.Kind == TaskInitdb || v.Task.Kind == TaskFindWALEnd ||
		v.Task.Kind == TaskRewind) {
		d.Actions = append(d.Actions, Cancel{Why: "the agent is shutting down"})
	}
	if v.Task.Kind == TaskStartReplica && v.Server.Starting && (v.Stopping || startsWithOldUpstream(v)) {
		// Recovery may take hours, or wait for WAL that only the new leader has. Only the task is canceled; the server
		// keeps running until the next decision.
		d.Actions = append(d.Actions, Cancel{Why: "PostgreSQL is still in recovery"})
	}
	if v.Stopping && v.Task.Kind == TaskStartPrimary && !v.Lease.Open && (v.Store.Failed || !v.Lease.Unreleased) {
		// The epoch is closed, so the guard starts nothing more. The task only has to record a failed bootstrap in the
		// DCS, which is either done or impossible now. While it is possible, the task continues: a plain release would
		// leave the initialize key naming a cluster whose data no member has.
		d.Actions = append(d.Actions, Cancel{Why: "the agent is shutting down and is no longer the leader"})
	}
	if v.Store.Failed {
		d.Wake = dcsRetryInterval
	}
	if name := v.Cluster.Leader.Name; v.Task.Kind == TaskStop && name != "" && name != v.Self.Name && !v.Store.Failed &&
		v.Server.Responsive && v.Server.Role == RoleReplica {
		d = detachFromUpstream(v, d, name) // during a slow stop, the old upstream may return with different WAL
	}
	return d
}

// startsWithOldUpstream reports whether the starting server streams from a member that it should no longer follow.
func startsWithOldUpstream(v View) bool {
	name := v.Cluster.Leader.Name
	return name != "" && name != v.Self.Name && v.Task.Member != name && v.Task.Member != chooseUpstream(v, name)
}

func taskName(t Task) string {
	if t.Member == "" {
		return string(t.Kind)
	}
	return fmt.Sprintf("%s (%s)", t.Kind, t.Member)
}

func minWakeInterval(a, b time.Duration) time.Duration {
	if a <= 0 {
		return b
	}
	return min(a, b)
}

// refuseForeignData refuses to start, join or delete a data directory that belongs to another cluster. As in Patroni, a
// running server is left alone while the cluster is paused, because that is when operators replace data directories. A
// lease that is held while nothing runs is released even then.
func refuseForeignData(v View, c Config) (Decision, bool) {
	id := v.Cluster.Initialize
	if !id.Valid() || v.Server.SystemID == "" || v.Server.SystemID == id.SystemID {
		return Decision{}, false
	}
	d := Decision{Reason: ReasonForeignData, Detail: fmt.Sprintf(
		"the data directory belongs to another cluster (system identifier %s, expected %s); %s",
		v.Server.SystemID, id.SystemID, foreignDataRemedy(v))}
	switch {
	case c.Dynamic.Pause && v.Server.Process != ProcessNone:
		d.Detail = "the cluster is paused; " + d.Detail
	case v.Lease.Open && v.Server.Process != ProcessNone:
		d.Actions = []Action{Fence{Why: "the data directory belongs to another cluster"}}
	case v.Lease.Open || v.Lease.Unreleased:
		d.Actions = []Action{Release{}}
	case v.Server.Process == ProcessRunning && v.Server.StartedAs == RoleReplica:
		d.Actions = []Action{Stop{}}
	}
	return d, true
}

// cleanUpLease releases what this node should no longer hold (rules R8, R9): a lease record whose epoch is closed, and
// a leader key that is bound to its session without a matching record.
func cleanUpLease(v View, c Config) (Decision, bool) {
	switch {
	case v.Lease.Unreleased && v.Server.Role != RolePrimary && v.Server.Process != ProcessUnknown &&
		v.Server.Process != ProcessOrphans &&
		(v.Server.Process != ProcessRunning || v.Server.StartedAs != RolePrimary):
		if d, ok := findOverwrittenWALEnd(v); ok {
			return d, true
		}
		if demotedToStandby(v) {
			return tryAcquire(v, c, Acquire{}, "acquiring the lease as standby leader after the primary was shut down"), true
		}
		if demotionFailed(v) {
			return reacquireInPlace(v, c), true
		}
		if !mayRelease(v) {
			return awaitConfirmation(v, whyRecordMayBeOutdated(v)), true
		}
		r, detail := releaseAction(v), "releasing the lease because this node no longer runs a primary"
		if r.Target != "" {
			detail = fmt.Sprintf("releasing the lease to %s after shutting down PostgreSQL", r.Target)
		}
		return Decision{Reason: ReasonReleasing, Detail: detail, Actions: []Action{r}, Wake: leaderlessCycleInterval}, true
	// A Patroni member acquires the key as soon as it is free, so no process may be unaccounted for.
	case v.Lease.Orphan && v.Server.Process != ProcessUnknown && v.Server.Process != ProcessOrphans:
		return Decision{Reason: ReasonOrphanKey,
			Detail:  "deleting a leftover leader key, because this node does not hold the lease",
			Actions: []Action{DropOrphan{}}, Wake: leaderlessCycleInterval}, true
	}
	return Decision{}, false
}

// demotionFailed reports whether a demotion has just ended in an unclean shutdown and this node can still be the
// leader. It should be, because its WAL may hold acknowledged commits that no replica has received.
func demotionFailed(v View) bool {
	return v.LastTask.Kind == TaskDemote && v.LastTask.Failed != "" && v.LastTask.Ago < 30*time.Second &&
		v.Server.Data == DataReady && v.Server.WasPrimary && !v.Stopping && v.Self.Ineligible == "" && v.Self.StepDown == ""
}

// reacquireInPlace acquires the lease again for this node. The closed epoch stays closed (rule R8). The
// record is still held under this node's guard (rule R4c), so no other member can intervene. A pending failover request
// is cleared, and the reason is reported to its sender.
func reacquireInPlace(v View, c Config) Decision {
	why := "the demotion failed: " + v.LastTask.Failed
	t := Acquire{}
	if f := v.Cluster.Failover; f.Err == nil && f.Requested() && failoverRequestDue(v) {
		t.ClearFailover, t.Why = true, why
	}
	return tryAcquire(v, c, t, why+"; acquiring the lease again to restart PostgreSQL on this node")
}

func nameOrAnyMember(name string) string {
	if name == "" {
		return "any eligible member"
	}
	return name
}

func roundForDisplay(d time.Duration) time.Duration { return d.Round(10 * time.Millisecond) }
