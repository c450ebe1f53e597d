package policy

import (
	"fmt"

	"github.com/pgregent/pgregent/internal/ancestry"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// A data directory that was rolled back to a disk snapshot looks like one that crashed. Only positions recorded
// elsewhere show that it has lost WAL. "Rolled-back data" in docs/safety.md gives the safety argument.

// Rollback is what this node's agent knows about lost WAL, in addition to the lease metadata.
type Rollback struct {
	// Flushed is the highest position that this node is known to have flushed as the primary of its current epoch.
	Flushed wal.Position
	// Verified reports whether the running standby has reached its recorded position since it started. The recorded
	// position may then be newer than Branch.End, but no WAL is lost.
	Verified bool
	// Unconfirmed reports whether the stopped primary could not be compared with all of its standbys. It must not
	// continue its timeline.
	Unconfirmed bool
	// Overwrote reports whether this node ran as primary on rolled-back data, on the timeline that it is on.
	Overwrote bool
	// AheadOn is the timeline on which this standby was found ahead of its primary; 0 if it was not.
	AheadOn wal.Timeline
}

// flushedWAL returns the recorded positions that apply to the local data directory.
func flushedWAL(v View) cluster.FlushedWAL {
	if v.Cluster.Config.StandbyCluster || v.Lease.Metadata.StandbyLeader {
		return cluster.FlushedWAL{} // The WAL comes from the remote cluster, which still has it.
	}
	return v.Lease.Metadata.Flushed.ForSystemID(v.Server.SystemID)
}

// endsBefore reports whether WAL that ends at end lacks the position at. WAL on a later timeline does not: a promotion
// may have abandoned that position.
func endsBefore(end, at wal.Position) bool {
	return end.LSN != 0 && end.Timeline <= at.Timeline && end.LSN < at.LSN
}

// lostWALBytes returns how much WAL this node is known to have lost. An asynchronous standby that has lost WAL is only
// a lagging standby, so the result is 0 for it.
func lostWALBytes(v View) int64 {
	s, flushed := v.Server, flushedWAL(v)
	expected := []wal.Position{s.Rollback.Flushed}
	wasPrimary := flushed.Primary == v.Self.Name
	synchronous := v.Cluster.Config.SynchronousMode != ""
	if (wasPrimary || synchronous) && !s.Rollback.Verified {
		expected = append(expected, flushed.Members[v.Self.Name])
	}
	var lost int64
	for _, at := range expected {
		if endsBefore(s.Branch.End, at) {
			lost = max(lost, int64(at.LSN-s.Branch.End.LSN))
		}
	}
	return lost
}

// endsInOverwrittenWAL reports whether the local WAL ends in a range that exists in two versions.
func endsInOverwrittenWAL(v View) bool {
	end, overwritten := v.Server.Branch.End, flushedWAL(v).Overwritten
	return end.LSN != 0 && end.Timeline == overwritten.Timeline && end.LSN <= overwritten.LSN
}

// IsRolledBack reports whether this node may lack commits that it once had. Such a node neither becomes the leader nor
// counts toward another candidate's quorum, unless an operator forces a failover to it.
func IsRolledBack(v View) bool { return whyRolledBack(v) != "" }

// whyRolledBack describes the evidence for IsRolledBack, or returns "" if there is none.
func whyRolledBack(v View) string {
	end, promotion := v.Server.Branch.End, v.Lease.Metadata.Promotion
	forced := v.Lease.Open && promotion.Timeline > end.Timeline && promotion.AnnouncedBy(v.Lease.Epoch, v.Self.Name)
	switch {
	case (v.Server.Rollback.Overwrote || endsInOverwrittenWAL(v)) && !forced:
		return fmt.Sprintf("a primary ran on a rolled-back data directory, so timeline %d exists in two versions "+
			"and this member may lack acknowledged commits", end.Timeline)
	case lostWALBytes(v) > 0:
		return fmt.Sprintf("the data directory was rolled back: its WAL ends at %v, at least %d bytes before the "+
			"position that this member had flushed", end, lostWALBytes(v))
	}
	return ""
}

// RollbackProblem returns the cause and the remedy for a node that IsRolledBack, and "" for any other.
func RollbackProblem(v View) string {
	why := whyRolledBack(v)
	if why == "" {
		return ""
	}
	if name := memberWithMostWAL(v); name != v.Self.Name {
		return fmt.Sprintf("%s; %s has newer data: start all members, and if none takes over, run "+
			"pgregent failover --candidate %s --force", why, name, name)
	}
	return fmt.Sprintf("%s; start the members that have the newer data, or discard that data with "+
		"pgregent failover --candidate %s --force", why, v.Self.Name)
}

// memberWithMostWAL returns the reachable member to which a forced failover loses the least WAL. This node wins a tie.
func memberWithMostWAL(v View) string {
	best := selfAsPeer(v)
	for _, p := range v.Peers {
		hasMore := p.Reachable && p.End.Compare(best.End) > 0
		if hasMore && (p.RolledBack || whyBranchDiverged(v, p.History, p.End, p.Promotions) == "") {
			best = p
		}
	}
	return best.Name
}

// whyPrimaryLostWAL returns the evidence that the running primary has lost WAL, or "" if there is none.
func whyPrimaryLostWAL(v View) string {
	if v.Server.Role != RolePrimary || !v.Lease.Open {
		return ""
	}
	for _, m := range v.Cluster.Members {
		if m.AheadOfEpoch == v.Lease.Epoch {
			return fmt.Sprintf("standby %s is ahead of this primary on the same timeline: the data directory was "+
				"rolled back", m.Name)
		}
	}
	return whyRolledBack(v)
}

// releaseIfRolledBack releases the lease of a leader that has lost WAL and does not run as primary.
func releaseIfRolledBack(v View, c Config) (Decision, bool) {
	why := whyRolledBack(v)
	if why == "" {
		return Decision{}, false
	}
	if v.Server.ReplayingLocalWAL && v.LastTask.Ago < primaryStartTimeout(v, c) {
		return Decision{Reason: ReasonStarting, Wake: leaderlessCycleInterval / 5,
			Detail: "waiting for PostgreSQL to replay its local WAL before the promotion"}, true
	}
	d := Decision{Reason: ReasonRolledBack, Detail: why + "; releasing the lease", Wake: leaderlessCycleInterval,
		Actions: []Action{Release{Unable: true}}}
	if v.Server.StartedAs == RolePrimary { // An earlier promotion may still complete.
		d.Actions = []Action{Fence{Why: why}}
	}
	return d, true
}

// findOverwrittenWALEnd finds the end of the WAL that a fenced primary wrote on rolled-back data, so that the release
// can record it. After a failure the release goes ahead and records the whole timeline.
func findOverwrittenWALEnd(v View) (Decision, bool) {
	s := v.Server
	measurable := s.Process == ProcessNone && s.Data == DataReady && v.Retries.lastAttempt(TaskFindWALEnd).Failed == ""
	if !s.Rollback.Overwrote || s.Branch.End.LSN != 0 || !measurable {
		return Decision{}, false
	}
	return Decision{Reason: ReasonReleasing, Wake: leaderlessCycleInterval, Actions: []Action{FindWALEnd{}},
		Detail: "finding the end of the local WAL before releasing the lease"}, true
}

// decideRolledBack decides for a node that has lost WAL while the cluster has no leader. The data is treated like a
// restored backup: it is started read-only, and it becomes the primary, on a new timeline, only if an operator asks for
// that or no other member can have data.
func decideRolledBack(v View, c Config) Decision {
	why := whyRolledBack(v)
	if v.Server.Process == ProcessNone {
		d := Decision{Reason: ReasonRolledBack, Detail: why + "; starting PostgreSQL read-only", Wake: leaderlessCycleInterval}
		return startTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{})
	}
	if v.Server.ReplayingLocalWAL && !failoverRequestedAfterRestore(v) {
		return Decision{Reason: ReasonNoLeader, Wake: leaderlessCycleInterval,
			Detail: "no leader; waiting for PostgreSQL to replay its local WAL"}
	}
	if !acceptsRolledBackData(v) {
		if v.Lease.SoleCandidate && v.Server.Role == RoleReplica && !v.Cluster.Failover.Requested() {
			return acquireToRelease(v, c, why)
		}
		return skipLeaderRace(v, ReasonRolledBack, RollbackProblem(v))
	}
	if why := whySelfIneligible(v, c, true); why != "" {
		return skipLeaderRace(v, ReasonNotEligible, textIneligible+why)
	}
	if !v.Lease.mayAcquire() {
		return waitForLease(v)
	}
	return runLeaderRace(v, c, true)
}

// acquireToRelease acquires a record that this node renewed in a pause, which no other member can acquire by waiting
// (rule R4b). It announces no promotion, so the recorded positions remain and releaseIfRolledBack releases the lease.
func acquireToRelease(v View, c Config, why string) Decision {
	why += "; this node held the lease while the cluster was paused, and acquires it only to release it"
	d := tryAcquire(v, c, Acquire{}, why)
	if !v.Lease.mayAcquire() {
		d.Reason, d.Detail = ReasonRolledBack, why
	}
	return d
}

// acceptsRolledBackData reports whether rolled-back data may become the primary. PostgreSQL must run as a standby, so
// that the acquisition of the lease announces a promotion and thereby resets the recorded positions.
func acceptsRolledBackData(v View) bool {
	onlyCopy := memberThatMayHaveData(v) == "" && len(v.Peers) == 0
	return v.Server.Role == RoleReplica && (failoverRequestedAfterRestore(v) || onlyCopy)
}

// holdIfAheadOfPrimary holds a standby that has more WAL than its primary on the same timeline. A primary sends only
// what it has flushed, so the primary has lost WAL. The standby disconnects, because it would receive foreign WAL as
// soon as the primary wrote past its position, and its data is not touched. The leader's TimelineInfo must be known.
func holdIfAheadOfPrimary(v View, leader string) (Decision, bool) {
	timeline := v.Timeline.Branch.History.Tip
	ahead := v.Timeline.Ahead || v.Server.Rollback.AheadOn == timeline
	if !ahead || v.Cluster.Config.StandbyCluster || v.Server.Branch.End.Timeline != timeline {
		return Decision{}, false
	}
	if relation, _ := compareWithLeader(v); relation != ancestry.RelationBehind {
		return Decision{}, false // Another promotion to the same timeline number.
	}
	d := Decision{Reason: ReasonAheadOfPrimary, Wake: maxProbeAge / 2, Detail: fmt.Sprintf(
		"this standby has WAL on timeline %d that the primary %s has lost, so it does not stream from it; if %s stays "+
			"the leader, stop it, or discard the local data with pgregent reinit %s",
		timeline, leader, leader, v.Self.Name)}
	if v.Timeline.Age > d.Wake/2 {
		d.Probe = leader
	}
	if v.Server.Process == ProcessRunning && v.Server.Upstream != "" {
		d.Actions = []Action{Follow{}}
	}
	return d, true
}

// mayHaveOtherTimelineVersion reports whether the local WAL may be another version of a timeline in the leader's
// history. Neither streaming nor pg_rewind can detect that, so the member must be reinitialized.
func mayHaveOtherTimelineVersion(v View) bool {
	end, overwritten := v.Server.Branch.End, flushedWAL(v).Overwritten
	for _, s := range v.Timeline.Branch.History.Switches {
		switch {
		case s.Timeline != end.Timeline:
		case v.Server.Rollback.Overwrote:
			return true
		case s.Timeline == overwritten.Timeline:
			// Only the original version reaches beyond the overwritten range.
			return min(end.LSN, s.LSN) <= overwritten.LSN
		default:
			return v.Server.Rollback.AheadOn == end.Timeline
		}
	}
	return false
}
