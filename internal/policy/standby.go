package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/ancestry"
	"github.com/pgregent/pgregent/internal/cluster"
)

// A standby cluster replicates from a remote cluster, as in Patroni. Its leader holds an ordinary lease and the other
// members follow it as usual, but its server is a replica of the remote primary.
//
// Safety: while the remote cluster accepts writes, no epoch of this cluster has a primary. A primary that is running
// when the standby_cluster section is added is shut down cleanly, sends all of its WAL, and restarts as a replica. When
// the section is removed, the leader is promoted in the usual way under the lease that it holds (see decidePromotion).

// isStandbyClusterReplica reports whether this node is in a standby cluster and runs a replica or no server at all.
func isStandbyClusterReplica(v View) bool {
	return v.Cluster.Config.StandbyCluster && v.Server.Role != RolePrimary &&
		(v.Server.Process == ProcessNone || v.Server.Process == ProcessRunning && v.Server.StartedAs == RoleReplica)
}

// demotedToStandby reports whether this node's primary was just shut down to turn the cluster into a standby cluster.
func demotedToStandby(v View) bool {
	return v.LastTask.Kind == TaskDemote && v.LastTask.Member == cluster.RemotePrimary && v.LastTask.Failed == "" &&
		v.LastTask.Ago < 30*time.Second && v.Server.Data == DataReady && !v.Stopping
}

// decideAsStandbyLeader decides for the lease holder of a standby cluster.
func decideAsStandbyLeader(v View, c Config) Decision {
	if runsPrimary(v) {
		return startTaskUnlessBackingOff(v, TaskDemote, Decision{Reason: ReasonStandbyLeader, Wake: leaderlessCycleInterval,
			Detail: "converting to a standby cluster; shutting down the primary and sending its remaining WAL"},
			Demote{Target: cluster.RemotePrimary, Force: true})
	}
	for _, other := range []func() (Decision, bool){
		func() (Decision, bool) {
			return decideIneligibleLeader(v, c), v.Self.Ineligible != "" || v.Self.StepDown != ""
		},
		func() (Decision, bool) {
			return decideUnresponsiveLeader(v, c), v.Server.Process == ProcessRunning && !v.Server.Responsive
		},
		func() (Decision, bool) { return handleSwitchover(v, c) },
	} {
		if d, ok := other(); ok && (d.PollPeers || len(d.Actions) > 0) {
			return d
		}
	}
	d := followRemoteCluster(v, c)
	if len(d.Actions) == 0 && !v.Cluster.Initialize.Valid() && v.Server.SystemID != "" {
		d.Actions = []Action{WriteInitialize{SystemID: v.Server.SystemID}}
	}
	return d
}

// followRemoteCluster keeps the standby leader replicating from the remote cluster. The server stays readable while the
// remote cluster is unreachable or behind, because the remote cluster may need to fetch the missing WAL from it.
func followRemoteCluster(v View, c Config) Decision {
	d := Decision{Reason: ReasonStandbyLeader, Wake: c.Dynamic.LoopWait}
	known, why := leaderTimelineKnown(v, cluster.RemotePrimary)
	asked := v.Timeline.Member == cluster.RemotePrimary && v.Timeline.Age <= maxProbeAge
	if c.Dynamic.Remote.Host == "" {
		known, asked, why = false, true, "WAL is restored from the remote cluster's archive"
	}
	switch s := v.Server; {
	case known || !asked:
		d = followLeader(v, c, cluster.RemotePrimary)
		if d.Reason == ReasonFollower {
			d.Reason, d.Detail = ReasonStandbyLeader, fmt.Sprintf("this node is the standby leader (epoch %d, WAL position %v)",
				v.Lease.Epoch,
				s.Branch.End)
		}
	case s.Process == ProcessNone:
		d.Detail = "starting PostgreSQL as the standby leader; " + why
		return startTaskUnlessBackingOff(v, TaskStartReplica, d, StartReplica{})
	case s.Process == ProcessForeign:
		return followLeader(v, c, cluster.RemotePrimary)
	default:
		d.Detail = fmt.Sprintf("this node is the standby leader (epoch %d, WAL position %v); %s", v.Lease.Epoch, s.Branch.End,
			why)
		if s.Responsive && s.Upstream != "" && s.Upstream != cluster.RemotePrimary {
			d.Actions = []Action{Follow{}}
		}
		if c.Dynamic.Remote.Host == "" {
			return handleScheduledRestart(v, c, d)
		}
		d.Wake = time.Second
	}
	if v.Timeline.Member != cluster.RemotePrimary || v.Timeline.Age >= min(d.Wake, c.Dynamic.LoopWait) {
		d.Probe = cluster.RemotePrimary // its position shows how much WAL a promotion would lose
	}
	return d
}

// leaderBehind reports whether the probed server is on an earlier timeline and has no WAL that this node lacks. Such a
// server is a replica that will catch up.
func leaderBehind(v View) bool {
	local, remote := localAndLeaderBranches(v)
	rel, _ := ancestry.Compare(remote, local)
	return rel == ancestry.RelationBehind && remote.End.Timeline < local.End.Timeline
}

// mustReplaceWAL reports whether following the probed server would require a rewind or a clone.
func mustReplaceWAL(v View) bool {
	rel, _ := compareWithLeader(v)
	return rel == ancestry.RelationDiverged || rel == ancestry.RelationOtherPromotion || rel == ancestry.RelationRestored
}

// localWALAbandoned reports whether the standby leader will never receive the WAL that only this node has: its
// published lineage lacks the promotion that created the local timeline, and the remote cluster accepts writes without
// it.
func localWALAbandoned(v View, leader string) bool {
	m, member := v.Cluster.Member(leader)
	id := promotionID(v.Server.Branch.Promotions, v.Server.Branch.End.Timeline)
	return member && m.Remote.End != 0 && !m.Remote.Replica && id != "" && v.Lease.Metadata.StandbyLeader &&
		slices.Contains(v.Lease.Metadata.Discarded, id)
}

// awaitRemoteWAL delays the promotion of a standby leader while WAL is outstanding from a remote cluster that was shut
// down or demoted, so that a planned role swap loses nothing. The remote cluster is probed once more, because the last
// response may predate its shutdown. The wait ends if it is unreachable or streaming does not start.
func awaitRemoteWAL(v View, d Decision) (Decision, bool) {
	l, local := v.Timeline, v.Server.Branch.End
	if !v.Lease.Metadata.StandbyLeader || v.Server.Upstream != "?" {
		return d, false
	}
	if l.Member != cluster.RemotePrimary {
		d.Probe, d.Wake = cluster.RemotePrimary, leaderlessCycleInterval
		d.Detail = "requesting the remote cluster's WAL position before promoting"
		return d, true
	}
	rel, _ := compareWithLeader(v)
	if !l.Known || !l.Replica || rel != ancestry.RelationBehind || l.Branch.End.LSN <= local.LSN ||
		!v.Server.Streaming && l.Age > reconnectTimeout {
		return d, false
	}
	d.Wake = 20 * time.Millisecond
	if l.Age > reconnectTimeout {
		d.Wake = leaderlessCycleInterval
	}
	d.Detail = fmt.Sprintf("waiting for the remote cluster's remaining WAL before promoting (it ends at %v, the "+
		"local WAL at %v)",
		l.Branch.End, local)
	return d, true
}

// reconnectTimeout is how long the WAL receiver may take to reconnect to the remote cluster after that was stopped.
const reconnectTimeout = 10 * time.Second

// mayHandOver reports whether a member can take over without data loss. It must stream from the primary, so that it
// receives all WAL. In a standby cluster it only has to be running, because the remote cluster supplies the rest.
func mayHandOver(v View, to Candidate) bool {
	return to.Eligible && (to.Connected || isStandbyClusterReplica(v) && to.Running)
}

func handOverAction(v View, to Candidate) Action {
	if isStandbyClusterReplica(v) {
		return Release{Target: to.Name}
	}
	return Demote{Target: to.Name}
}
