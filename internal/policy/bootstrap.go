package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/cluster"
)

// decideBootstrap decides while the cluster has no system identifier. As in Patroni, one node creates the cluster and
// the others wait for it.
func decideBootstrap(v View, c Config) Decision {
	key := v.Cluster.Initialize
	switch {
	case !key.Present:
		return decideUninitialized(v, c)
	case hasClaimedBootstrap(v):
		return decideAsBootstrapper(v, c)
	case key.SystemID == "":
		return Decision{Reason: ReasonWaitBootstrap, Detail: "waiting for another member to finish bootstrapping the cluster",
			Wake: time.Second}
	}
	return Decision{Reason: ReasonDataProblem, Wake: c.Dynamic.LoopWait,
		Detail: fmt.Sprintf("the initialize key in the DCS holds %q, which is not a system identifier; write the "+
			"cluster's system identifier to it or delete it", key.SystemID)}
}

// hasClaimedBootstrap reports whether the initialize key is this node's claim to create the cluster.
func hasClaimedBootstrap(v View) bool {
	key := v.Cluster.Initialize
	isOwn := v.Self.Session != "" && key.Session == v.Self.Session
	return isOwn && key.SystemID == ""
}

// decideUninitialized decides while the initialize key is absent. The first node to claim the key bootstraps the
// cluster. An existing data directory of a primary is adopted instead.
func decideUninitialized(v View, c Config) Decision {
	switch {
	case v.Lease.Present && v.Lease.Held && !v.Lease.Acquirable:
		return Decision{Reason: ReasonWaitLease,
			Detail: "the initialize key is missing from the DCS, but the lease is held; waiting for its holder",
			Wake:   time.Second}
	case v.Self.BootstrapFailed != "":
		return Decision{Reason: ReasonWaitBootstrap,
			Detail: "bootstrap failed and is not retried until the agent is restarted: " + v.Self.BootstrapFailed,
			Wake:   time.Second}
	case v.Server.Data == DataReady:
		return adoptExistingData(v, c)
	case v.Server.Data != DataEmpty && v.Server.Data != DataInterrupted:
		return Decision{Reason: ReasonDataProblem, Detail: "the data directory is unusable: " + v.Server.Problem,
			Wake: c.Dynamic.LoopWait}
	case memberWithData(v) != "":
		return Decision{Reason: ReasonWaitBootstrap, Wake: time.Second, Detail: fmt.Sprintf(
			"not bootstrapping although the initialize key is missing, because %s has data; waiting for it to become the leader",
			memberWithData(v))}
	case !v.Self.Bootstrap || v.Self.Tags.NoFailover() || v.Self.Ineligible != "" || v.Self.StepDown != "":
		return Decision{Reason: ReasonWaitBootstrap,
			Detail: "waiting for another member to bootstrap the cluster, because this node is not allowed to", Wake: time.Second}
	}
	if v.Doubt.FromRoster {
		return awaitConfirmation(v, fmt.Sprintf("this node has no data, the DCS has lost the keys of its cluster, and %s; "+
			"start a member that has data, or restore a backup; to create a new cluster, start all members without data "+
			"and without dcs-state.json", v.Doubt.Why))
	}
	if v.Doubt.StateLost {
		return awaitConfirmation(v, fmt.Sprintf("this node has no data, the DCS has lost the keys of its cluster, and %s; "+
			"start that member, or, to create a new cluster, stop this agent and delete dcs-state.json in its state directory",
			v.Doubt.Why))
	}
	if lacksRemoteSource(v, c) { // checked before claiming, to avoid a claim and release loop
		return Decision{Reason: ReasonDataProblem, Detail: textNoRemoteSource, Wake: 5 * time.Second}
	}
	if wait := timeUntilRetry(v, bootstrapTask(c)); wait > 0 { // the key stays free for other members meanwhile
		return Decision{Reason: ReasonWaitBootstrap, Wake: max(wait, 5*time.Millisecond),
			Detail: fmt.Sprintf("bootstrap failed (%s); retrying in %v",
				v.Retries.lastAttempt(bootstrapTask(c)).Failed, roundForDisplay(wait))}
	}
	return Decision{Reason: ReasonBootstrapRace, Detail: "the cluster is not initialized; trying to claim the initialize key",
		Actions: []Action{RaceInitialize{}}, Wake: leaderlessCycleInterval}
}

const textNoRemoteSource = "cannot bootstrap the standby cluster because it has no data source; set " +
	"standby_cluster.host, configure a replica creation method with no_leader, or restore a backup into the data directory"

// lacksRemoteSource reports whether a standby cluster has no source for its initial data.
func lacksRemoteSource(v View, c Config) bool {
	return c.Dynamic.StandbyCluster && c.Dynamic.Remote.Host == "" && !v.Self.CanCloneWithoutLeader
}

// bootstrapTask returns the task that creates the cluster. A standby cluster is cloned from the remote cluster.
func bootstrapTask(c Config) TaskKind {
	if c.Dynamic.StandbyCluster {
		return TaskClone
	}
	return TaskInitdb
}

// memberWithData returns another member that reports having data, or "" if there is none.
func memberWithData(v View) string {
	for _, m := range v.Cluster.Members {
		if m.Name != v.Self.Name && m.Role != "" && m.Role != cluster.RoleUninitialized {
			return m.Name
		}
	}
	return ""
}

// decideAsBootstrapper decides for the node that has claimed the initialize key.
func decideAsBootstrapper(v View, c Config) Decision {
	d := Decision{Reason: ReasonBootstrapping, Detail: "bootstrapping the cluster", Wake: leaderlessCycleInterval}
	switch v.Server.Data {
	case DataReady:
		return tryAcquire(v, c, Acquire{Bootstrap: true}, "acquiring the lease of the new cluster")
	case DataEmpty, DataInterrupted:
		if timeUntilRetry(v, bootstrapTask(c)) > 0 {
			d.Detail = fmt.Sprintf("bootstrap failed (%s); releasing the initialize key",
				v.Retries.lastAttempt(bootstrapTask(c)).Failed)
			d.Actions, d.Wake = []Action{DropInitialize{}}, 5*time.Second
			return d
		}
		switch {
		case lacksRemoteSource(v, c): // the configuration changed after the claim
			d.Reason, d.Detail = ReasonDataProblem, textNoRemoteSource
			d.Actions, d.Wake = []Action{DropInitialize{}}, 5*time.Second
			return d
		case c.Dynamic.StandbyCluster && c.Dynamic.Remote.Host == "":
			d.Detail = "bootstrapping the standby cluster from a backup"
			return startTaskUnlessBackingOff(v, TaskClone, d, Clone{Member: cluster.RemotePrimary})
		case c.Dynamic.StandbyCluster:
			return decideClone(v, c, cluster.RemotePrimary, "bootstrapping the standby cluster", false)
		}
		d.Actions = []Action{Initdb{}}
		return d
	}
	d.Reason, d.Detail = ReasonDataProblem, "the data directory is unusable: "+v.Server.Problem
	d.Actions = []Action{DropInitialize{}}
	return d
}

// adoptExistingData initializes an empty DCS from an existing data directory. The directory must have been last written
// by a primary, and must be the most advanced among the reachable members.
func adoptExistingData(v View, c Config) Decision {
	if d, ok := prepareForLeaderRace(v, c); ok {
		return d
	}
	if why := whyRestoredDataWaits(v); v.Server.Restore.Present && why != "" {
		return skipLeaderRace(v, ReasonRestored, why)
	}
	// A primary that was fenced during the DCS outage has been restarted read-only.
	wasLeader := v.Server.WasPrimary || v.Store.LastHolder == v.Self.Name
	isChosen := v.Server.Restore.Present || failoverRequestedAfterRestore(v)
	if !wasLeader && !isChosen && !c.Dynamic.StandbyCluster {
		return Decision{Reason: ReasonNotEligible, Wake: time.Second,
			Detail: "the initialize key is missing from the DCS, and this node has a replica's data directory; start " +
				"the former primary first, or accept the loss of its last commits with pgregent failover --candidate " +
				v.Self.Name + " --force"}
	}
	superseded := v.Store.LastHolder != "" && v.Store.LastHolder != v.Self.Name && !v.Server.Restore.Present
	if superseded && c.Dynamic.SynchronousMode != "" && !failoverRequestedAfterRestore(v) {
		return Decision{Reason: ReasonNotEligible, Wake: time.Second, Detail: fmt.Sprintf(
			"the DCS has lost its keys, and this node may lack commits that the previous leader, %s, acknowledged; "+
				"start that member, or accept the loss with pgregent failover --candidate %s --force",
			v.Store.LastHolder, v.Self.Name)}
	}
	if why := whySelfIneligible(v, c, false); why != "" {
		return Decision{Reason: ReasonNotEligible,
			Detail: "the initialize key is missing from the DCS, and this node cannot become the leader: " + why, Wake: time.Second}
	}
	if !v.Lease.mayAcquire() {
		return waitForLease(v)
	}
	// A replica at the same position cannot adopt its data, so it does not compete. A replica that is ahead does. The
	// positions of both still count toward the synchronous quorum.
	v.Peers = slices.Clone(v.Peers)
	for i := range v.Peers {
		if p := &v.Peers[i]; p.Reachable && p.Running && p.InRecovery && p.End == v.Server.Branch.End {
			p.Tags = cluster.Tags{"nofailover": true}
		}
	}
	if d, ok := awaitElection(v, c, v.Server.Restore.Present && failoverRequestedAfterRestore(v)); ok {
		return d
	}
	data := "the former primary's data directory"
	if v.Server.Restore.Present {
		data = "a restored backup"
	}
	acquire := Acquire{Bootstrap: true, ClearFailover: v.Cluster.Failover.Requested() && failoverRequestDue(v)}
	return tryAcquire(v, c, acquire, "the DCS is empty, and this node has "+data+"; initializing the DCS from it")
}
