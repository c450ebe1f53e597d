package policy

// Reason identifies why a Decision was made. The values are stable, so tools may match on them. A Reason is output
// only: code that reacts to a decision uses its actions and its typed fields.
type Reason string

// Reasons for decisions. ReasonExplanations describes the evidence for each, and its effect.
const (
	ReasonLeader            Reason = "leader"
	ReasonStandbyLeader     Reason = "standby-leader"
	ReasonFollower          Reason = "follower"
	ReasonBusy              Reason = "busy"
	ReasonPromoting         Reason = "promoting"
	ReasonPromoteTimeout    Reason = "promote-timeout"
	ReasonRestarting        Reason = "restarting"
	ReasonCrashFailover     Reason = "crash-failover"
	ReasonStarting          Reason = "starting"
	ReasonStartTimeout      Reason = "start-timeout"
	ReasonStartFailed       Reason = "start-failed"
	ReasonUnresponsive      Reason = "unresponsive"
	ReasonSessionsFail      Reason = "sessions-fail"
	ReasonIneligibleLeader  Reason = "ineligible-leader"
	ReasonSwitchover        Reason = "switchover"
	ReasonScheduled         Reason = "scheduled"
	ReasonRequestRefused    Reason = "request-refused"
	ReasonReleasing         Reason = "releasing"
	ReasonOrphanKey         Reason = "orphan-key"
	ReasonLeaseLost         Reason = "lease-lost"
	ReasonLeaseUnclear      Reason = "lease-unclear"
	ReasonDeadline          Reason = "deadline"
	ReasonNoLease           Reason = "no-lease"
	ReasonOrphans           Reason = "orphans"
	ReasonFencing           Reason = "fencing"
	ReasonDataLost          Reason = "data-lost"
	ReasonDataProblem       Reason = "data-problem"
	ReasonDataIncomplete    Reason = "data-incomplete"
	ReasonForeignData       Reason = "foreign-data"
	ReasonForeignServer     Reason = "foreign-server"
	ReasonGuardUnresponsive Reason = "guard-unresponsive"
	ReasonRepointing        Reason = "repointing"
	ReasonNotStreaming      Reason = "not-streaming"
	ReasonRevoking          Reason = "revoking"
	ReasonWALMissing        Reason = "wal-missing"
	ReasonDiverged          Reason = "diverged"
	ReasonRejoining         Reason = "rejoining"
	ReasonCloning           Reason = "cloning"
	ReasonRestartRequested  Reason = "restart-requested"
	ReasonReinit            Reason = "reinitialize"
	ReasonParameters        Reason = "parameters"
	ReasonSlots             Reason = "slots"
	ReasonUpgrading         Reason = "upgrading"
	ReasonOldVersion        Reason = "old-version"
	ReasonRestoring         Reason = "restoring"
	ReasonNoLeader          Reason = "no-leader"
	ReasonWaitLease         Reason = "wait-lease"
	ReasonWaitTarget        Reason = "wait-target"
	ReasonNotEligible       Reason = "not-eligible"
	ReasonRestored          Reason = "restored"
	ReasonRolledBack        Reason = "rolled-back"
	ReasonAheadOfPrimary    Reason = "ahead-of-primary"
	ReasonNotBest           Reason = "not-best"
	ReasonAcquiring         Reason = "acquiring"
	ReasonBootstrapRace     Reason = "bootstrap-race"
	ReasonBootstrapping     Reason = "bootstrapping"
	ReasonWaitBootstrap     Reason = "wait-bootstrap"
	ReasonPaused            Reason = "paused"
	ReasonPausedLeader      Reason = "paused-leader"
	ReasonDCSUnreachable    Reason = "dcs-unreachable"
	ReasonFailsafe          Reason = "failsafe-active"
	ReasonFailsafeGranted   Reason = "failsafe-granted"
	ReasonWaitMembers       Reason = "wait-members"
	ReasonWaitVotes         Reason = "wait-votes"
	ReasonStopping          Reason = "stopping"
	ReasonStopped           Reason = "stopped"
)

// ReasonExplanation describes a Reason.
type ReasonExplanation struct {
	Reason Reason
	Text   string
}

// ReasonExplanations returns a description of every Reason, in the order of the constants.
func ReasonExplanations() []ReasonExplanation {
	return []ReasonExplanation{
		{ReasonLeader, "This node holds the lease and the leader key, and PostgreSQL is running as primary. The " +
			"agent renews the lease."},
		{ReasonStandbyLeader, "This node holds the lease in a standby cluster. PostgreSQL replicates from the remote " +
			"cluster, and the other members replicate from this node. It stays readable if the remote cluster is unreachable."},
		{ReasonFollower, "Another member is the leader, and PostgreSQL is streaming from its upstream. No action is needed."},
		{ReasonBusy, "A long-running task, such as a start or a clone, is in progress. A leader keeps renewing its " +
			"lease meanwhile."},
		{ReasonPromoting, "This node has acquired the lease and is promoting PostgreSQL. After three failed " +
			"attempts, it releases the lease."},
		{ReasonPromoteTimeout, "The promotion has made no replay progress for 7 seconds (at most " +
			"primary_start_timeout). If another member can take over, the agent stops PostgreSQL and releases the " +
			"lease. Otherwise it waits for primary_start_timeout first."},
		{ReasonRestarting, "This node is the leader, and PostgreSQL is down. The agent starts it as primary if the " +
			"data directory is known to be that of the last primary. Otherwise it starts it as a replica and promotes it."},
		{ReasonCrashFailover, "The primary has crashed, and its recovery would replay at least crash_failover_threshold " +
			"of WAL. The leader releases the lease if a standby can take over faster and has every acknowledged commit. " +
			"Otherwise it restarts PostgreSQL in place."},
		{ReasonStarting, "PostgreSQL is starting up or recovering. The agent waits; on the leader, for at most " +
			"primary_start_timeout."},
		{ReasonStartTimeout, "The leader's PostgreSQL has been down or unresponsive for longer than " +
			"primary_start_timeout. The leader releases the lease if another member can be promoted, and keeps " +
			"waiting otherwise."},
		{ReasonStartFailed, "The leader's PostgreSQL fails to start with a persistent error. The leader releases the " +
			"lease immediately if another member can be promoted, and retries with backoff otherwise."},
		{ReasonUnresponsive, "PostgreSQL is running but rejects the agent's login or, on a replica, does not " +
			"respond. On a replica, the agent only reports this. A leader keeps the lease for at least primary_start_timeout."},
		{ReasonSessionsFail, "PostgreSQL is running, but the agent's attempts to open a new session keep failing. A leader " +
			"hands over to a member on which they succeed. Otherwise the agent restarts PostgreSQL once, if that cures the error."},
		{ReasonIneligibleLeader, "This node should not be the leader, for example because its disk is full or it " +
			"does not support a safety-related setting. It switches over as soon as another member can be promoted."},
		{ReasonSwitchover, "The failover key holds a request, and this node is the leader. It polls the members, " +
			"chooses the candidate, waits for its replay, repeats a checkpoint until it is short, and shuts down PostgreSQL."},
		{ReasonScheduled, "A switchover is scheduled and is not due yet."},
		{ReasonRequestRefused, "A switchover, failover, restart or reinitialize request cannot be carried out and is " +
			"cleared. The detail gives the cause."},
		{ReasonReleasing, "This node no longer runs a primary. It releases the lease, and names the candidate if " +
			"this is a switchover."},
		{ReasonOrphanKey, "A delayed write created the leader key for this node, which does not hold the lease. The " +
			"agent deletes the key."},
		{ReasonLeaseLost, "This node was the leader, but the lease record or the leader key is no longer its own. " +
			"The agent fences PostgreSQL."},
		{ReasonLeaseUnclear, "This node has acquired the lease but has not read the DCS since. It waits for the next read."},
		{ReasonDeadline, "The lease could not be renewed and is about to expire. The agent fences PostgreSQL before " +
			"another member can acquire the lease."},
		{ReasonNoLease, "PostgreSQL is running as primary, but this node does not hold the lease. The agent fences it."},
		{ReasonOrphans, "The postmaster has exited, but some of its backends are still running. They could " +
			"acknowledge commits, so they are killed first. A leader then restarts PostgreSQL."},
		{ReasonFencing, "Fencing is in progress. It escalates from a fast shutdown to an immediate shutdown to " +
			"SIGKILL, until no process is left."},
		{ReasonDataLost, "The leader's data directory is empty or unusable. The leader releases the lease and does " +
			"not create a new database."},
		{ReasonDataProblem, "The data directory or the initialize key is unusable. The agent changes nothing. The " +
			"detail gives the cause."},
		{ReasonDataIncomplete, "A tablespace or another linked part of the data directory is unavailable, on this " +
			"node or on the member to copy from. The agent does not start, promote or clone until it is available again."},
		{ReasonForeignData, "The data directory belongs to another cluster. The agent does not start or delete it."},
		{ReasonForeignServer, "PostgreSQL was started outside pgregent. The agent stops it and starts it again under the guard."},
		{ReasonGuardUnresponsive, "The guard process is not responding, so the state of PostgreSQL is unknown. The " +
			"agent starts nothing."},
		{ReasonRepointing, "The leader has changed. This replica follows the new leader after its promotion, once " +
			"their timeline histories have been compared."},
		{ReasonNotStreaming, "This replica is configured to follow the leader but is not streaming. The agent " +
			"compares the timeline histories to detect diverged WAL."},
		{ReasonRevoking, "The leader's host is unreachable. Its synchronous standbys disconnect from it, so that it " +
			"cannot acknowledge commits, and fail over without waiting for the lease to expire. They reconnect if " +
			"the leader responds first."},
		{ReasonWALMissing, "This replica needs WAL that is available neither from the leader nor from the archive. " +
			"The agent reinitializes it from the leader, unless the cluster is paused. The old data directory is preserved."},
		{ReasonDiverged, "The local WAL has diverged from the leader's. The agent stops PostgreSQL, preserves the " +
			"diverged WAL and runs pg_rewind. If pg_rewind cannot be used, it reinitializes the member."},
		{ReasonRejoining, "PostgreSQL is stopped, and another member is the leader. The agent compares the local WAL " +
			"with the leader's before it starts PostgreSQL as a replica."},
		{ReasonCloning, "The data directory is being cloned, which starts once the leader responds. Existing data is " +
			"preserved under another name."},
		{ReasonRestartRequested, "An immediate or scheduled restart is due, and its conditions are satisfied. The " +
			"agent repeats a checkpoint until it is short, performs a fast shutdown and starts PostgreSQL in the same role. " +
			"A primary keeps its lease and its timeline."},
		{ReasonReinit, "An operator requested reinitialization of this replica. Once the leader responds, the agent " +
			"stops PostgreSQL and clones the data directory. The old one is preserved."},
		{ReasonParameters, "PostgreSQL paused replay because a parameter is lower than on the primary. The agent " +
			"restarts it with the value from pg_control."},
		{ReasonSlots, "This replica lacks logical replication slots that the leader has. Before PostgreSQL 17, " +
			"copying them requires a restart. Replicas restart one at a time, and not while the cluster is paused."},
		{ReasonUpgrading, "A major upgrade is moving this node's data directory to the new version, or back to the old " +
			"one if the upgrade failed before its commit point. The detail gives the step."},
		{ReasonOldVersion, "The cluster has committed a major upgrade, and this node still has the old version. It was " +
			"kept on request, or waits for a member of the new version. PostgreSQL stays stopped and is never promoted automatically."},
		{ReasonRestoring, "A restore in place is in its cutover, or this node is replacing its data directory with the restored " +
			"copy. The detail gives the step."},
		{ReasonNoLeader, "The cluster has no leader. The agent determines the local WAL position and polls the other members."},
		{ReasonWaitLease, "The cluster has no leader, but this node cannot acquire the lease yet. Usually it has not " +
			"expired, so the previous leader may still accept writes."},
		{ReasonWaitTarget, "The lease was released to another member, or this node lacks some of the previous " +
			"leader's WAL. This node waits for a member that has all of it, which may be the previous leader."},
		{ReasonNotEligible, "This node cannot be promoted. The detail gives the cause."},
		{ReasonRestored, "The data directory holds a restored backup. An operator must decide whether the cluster " +
			"continues from it. The detail gives the command."},
		{ReasonRolledBack, "The local WAL ends before a position that this member had already flushed, for example " +
			"after a rollback to a disk snapshot. The member releases the lease and runs read-only. It becomes the " +
			"primary only by a forced failover, on a new timeline."},
		{ReasonAheadOfPrimary, "This standby has more WAL than its primary on the same timeline, which proves that " +
			"the primary has lost WAL. The standby disconnects, keeps its data, and signals the leader to step down."},
		{ReasonNotBest, "Another eligible member has more WAL or a higher priority, or is the requested candidate. " +
			"This node leaves the lease to it, and evaluates the candidates again in the next HA cycle."},
		{ReasonAcquiring, "This node is the best candidate and the lease is available, so it acquires the lease."},
		{ReasonBootstrapRace, "The cluster is not initialized. This node tries to claim the initialize key; only one " +
			"member succeeds."},
		{ReasonBootstrapping, "This node has claimed the initialize key. It runs initdb, acquires the lease and " +
			"starts PostgreSQL as primary."},
		{ReasonWaitBootstrap, "This node is waiting for another member to bootstrap the cluster."},
		{ReasonPaused, "The cluster is paused. The agent does not start, stop or promote PostgreSQL."},
		{ReasonPausedLeader, "The cluster is paused, and this node is the leader. It renews the lease and carries " +
			"out switchover requests that name a candidate."},
		{ReasonDCSUnreachable, "The DCS is unreachable. The leader is fenced when its lease is about to expire, " +
			"unless failsafe mode keeps it running. Replicas keep running and are not promoted."},
		{ReasonFailsafe, "The leader cannot renew its lease in the DCS, but enough members have given it a failsafe " +
			"grant. It remains the leader as long as they renew their grants."},
		{ReasonFailsafeGranted, "This node has given a failsafe grant to a leader that cannot reach the DCS. It " +
			"follows that leader, and neither acquires the lease nor votes until the grant expires."},
		{ReasonWaitMembers, "The DCS may have forgotten a later leader, so this node waits for the other members to confirm " +
			"the lease record. If the DCS is known to have lost state, the wait has no end, and the detail gives the remedy."},
		{ReasonWaitVotes, "This node is the best candidate and the lease has expired, but the previous leader may " +
			"still be running in failsafe mode. Failover needs votes from more members. The detail lists the missing " +
			"votes and the remedy."},
		{ReasonStopping, "The agent is shutting down. A leader switches over to another member first. PostgreSQL is " +
			"then stopped."},
		{ReasonStopped, "The agent is exiting. PostgreSQL is stopped, unless the cluster is paused."},
	}
}
