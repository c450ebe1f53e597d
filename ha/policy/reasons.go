package policy

// Reason identifies why a Decision was made. The values are stable, so tools may match on them.
type Reason string

// Reasons for decisions. Explain describes the evidence for each, and its effect.
const (
	ReasonLeader            Reason = "leader"
	ReasonStandbyLeader     Reason = "standby-leader"
	ReasonFollower          Reason = "follower"
	ReasonBusy              Reason = "busy"
	ReasonPromoting         Reason = "promoting"
	ReasonPromoteTimeout    Reason = "promote-timeout"
	ReasonRestarting        Reason = "restarting"
	ReasonStarting          Reason = "starting"
	ReasonStartTimeout      Reason = "start-timeout"
	ReasonStartFailed       Reason = "start-failed"
	ReasonUnresponsive      Reason = "not-answering"
	ReasonIneligibleLeader  Reason = "unfit"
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
	ReasonGuardUnresponsive Reason = "guard-silent"
	ReasonRepointing        Reason = "repointing"
	ReasonNotStreaming      Reason = "not-streaming"
	ReasonRevoking          Reason = "revoking"
	ReasonWALMissing        Reason = "wal-missing"
	ReasonDiverged          Reason = "diverged"
	ReasonRejoining         Reason = "rejoining"
	ReasonCloning           Reason = "cloning"
	ReasonRestartRequested  Reason = "restart-asked"
	ReasonReinit            Reason = "reinitialize"
	ReasonParameters        Reason = "parameters"
	ReasonSlots             Reason = "slots"
	ReasonNoLeader          Reason = "no-leader"
	ReasonWaitLease         Reason = "wait-lease"
	ReasonWaitTarget        Reason = "wait-target"
	ReasonNotEligible       Reason = "not-eligible"
	ReasonRestored          Reason = "restored"
	ReasonRolledBack        Reason = "rolled-back"
	ReasonAheadOfPrimary    Reason = "ahead-of-primary"
	ReasonNotBest           Reason = "not-best"
	ReasonAcquiring         Reason = "taking"
	ReasonBootstrapRace     Reason = "bootstrap-race"
	ReasonBootstrapping     Reason = "bootstrapping"
	ReasonWaitBootstrap     Reason = "wait-bootstrap"
	ReasonPaused            Reason = "paused"
	ReasonPausedLeader      Reason = "paused-leader"
	ReasonDCSUnreachable    Reason = "store-silent"
	ReasonFailsafe          Reason = "failsafe-active"
	ReasonFailsafeGranted   Reason = "failsafe-promised"
	ReasonWaitVotes         Reason = "wait-votes"
	ReasonStopping          Reason = "stopping"
	ReasonStopped           Reason = "stopped"
)

// Explanation describes a Reason.
type Explanation struct {
	Reason Reason
	Text   string
}

// Explain returns a description of every Reason, in the order of the constants.
func Explain() []Explanation {
	return []Explanation{
		{ReasonLeader, "This node holds the lease, its key leader, and its PostgreSQL answers as primary. It renews, and has nothing else to do."},
		{ReasonStandbyLeader, "This cluster follows another one, and this node holds the lease: its PostgreSQL is a replica of the primary outside, and the other members follow it. Where WAL comes from the archive alone, or the other cluster does not answer, it stays readable and waits."},
		{ReasonFollower, "Another member leads, and this node's PostgreSQL streams from where it should. Nothing is done."},
		{ReasonBusy, "A long action is running. It is left to run; a leader goes on renewing meanwhile."},
		{ReasonPromoting, "This node has just taken the lease and its PostgreSQL is a replica. It is promoted once enough of the lease is left; after three failures the lease goes back."},
		{ReasonPromoteTimeout, "The promotion has made no replay progress for a ttl (at least 10 seconds, at most primary_start_timeout). If another member can take over, PostgreSQL is stopped and the lease is released. Otherwise that happens after primary_start_timeout."},
		{ReasonRestarting, "This node leads and its PostgreSQL is down. It is started again in place: as primary when the directory is certainly the cluster's last primary, else as a replica to be promoted."},
		{ReasonStarting, "PostgreSQL runs and is starting up or recovering. It is waited for; on the leader up to primary_start_timeout."},
		{ReasonStartTimeout, "The leader's PostgreSQL has been down or silent for longer than primary_start_timeout. If another member can lead, the lease is given up; if none can, it goes on."},
		{ReasonStartFailed, "This node leads, and its PostgreSQL does not start for a reason that does not pass by itself. The lease is given back at once if another member can lead; if none can, starting it is tried again after growing pauses."},
		{ReasonUnresponsive, "PostgreSQL is running but rejects the agent's login or, on a replica, does not respond. A replica is left alone and reported. A leader keeps the lease for up to primary_start_timeout."},
		{ReasonIneligibleLeader, "This node must not lead, because it does not support a setting that changes safety, or is to leave that to others, because its disk is full. A leader hands over as soon as another member can."},
		{ReasonSwitchover, "The key failover holds a request and this node leads. The members are asked, the target is chosen, and PostgreSQL is checkpointed and stopped for it."},
		{ReasonScheduled, "A switchover is scheduled and not due yet."},
		{ReasonRequestRefused, "A request, in the key failover or to this node, cannot be carried out. It is cleared; the detail says why."},
		{ReasonReleasing, "The epoch is closed and nothing of it runs. The lease is given back with the proof, and to the target if there is one."},
		{ReasonOrphanKey, "The key leader is bound to this node's session while the lease is not this node's: a late write landed. It is deleted at its version."},
		{ReasonLeaseLost, "The lease record, or the key leader, is another's although this node's epoch is open. PostgreSQL is fenced and the epoch closed."},
		{ReasonLeaseUnclear, "An epoch is open, but the store was not read since. Nothing is done before it is."},
		{ReasonDeadline, "The lease could not be renewed, and what is left of it is what the fence needs. PostgreSQL is fenced before a taker may act."},
		{ReasonNoLease, "PostgreSQL runs as primary and this node has no open epoch. It is fenced."},
		{ReasonOrphans, "The postmaster is gone and some of its processes are not. They can still acknowledge a write, so they are killed before anything else happens; a leader then starts PostgreSQL again in place."},
		{ReasonFencing, "The fence is under way: fast shutdown, then immediate, then SIGKILL, until nothing is left."},
		{ReasonDataLost, "The leader's data directory is empty or unusable. The lease goes back; nothing is created in its place."},
		{ReasonDataProblem, "The data directory, or the key initialize, cannot be used as it is. Nothing is changed; the detail says what to do."},
		{ReasonDataIncomplete, "A tablespace or another linked part of the data directory is unavailable, here or on the member to copy from. Nothing is started, promoted or copied until it is back."},
		{ReasonForeignData, "The data directory belongs to another cluster. It is not started, joined or deleted."},
		{ReasonForeignServer, "A postmaster that the guard did not start runs in the data directory. It is stopped, and PostgreSQL is started again under the guard."},
		{ReasonGuardUnresponsive, "The guard does not answer, so what runs is not known. Nothing is started."},
		{ReasonRepointing, "Another member leads now. This replica follows it as soon as it is a primary and the two histories were compared."},
		{ReasonNotStreaming, "This replica is configured for the leader and receives nothing. The leader's history is compared, in case the WAL has diverged."},
		{ReasonRevoking, "The leader's machine answers nothing. Its synchronous standbys agree on that, stop receiving from it, so that it cannot acknowledge a commit any more, and replace it without waiting for its lease. If it answers meanwhile they follow it again."},
		{ReasonWALMissing, "The WAL that this replica needs next is removed from its leader, and does not come from an archive. It is copied anew while a leader is there that can be copied; the old data is kept aside. In pause that waits."},
		{ReasonDiverged, "The local WAL has left the leader's history. PostgreSQL is stopped, what would be lost is set aside, and pg_rewind runs; where that cannot help a new copy is made."},
		{ReasonRejoining, "PostgreSQL is stopped and another member leads. The end of the local WAL is measured and compared before it starts."},
		{ReasonCloning, "The data directory must be made anew from the leader, which has to answer first. What is there is renamed aside."},
		{ReasonRestartRequested, "An operator asked for a restart of PostgreSQL, now or at a time that has come, and its conditions are satisfied. It is stopped in order and started again as what it was; a primary keeps its epoch, its lease and its timeline."},
		{ReasonReinit, "An operator asked to make this replica anew. Once the leader has answered, PostgreSQL is stopped and a new copy is made; the old data is kept aside."},
		{ReasonParameters, "The replay of this standby is paused because a parameter is lower than on the primary. PostgreSQL is restarted with the value that pg_control demands."},
		{ReasonSlots, "Logical replication slots of the leader are missing on this replica. Before PostgreSQL 17 they are copied as files, which takes a restart; the replicas do it one after the other, and never in pause."},
		{ReasonNoLeader, "Nobody leads. Positions are measured and the members asked."},
		{ReasonWaitLease, "Nobody leads, but the last holder's lease has not run out on this node's clock. It may still be serving."},
		{ReasonWaitTarget, "The lease was released for another member, or the last leader's WAL ends beyond this node's. Who has all of it may lead, the last leader included."},
		{ReasonNotEligible, "This node must not lead; the detail says why."},
		{ReasonRestored, "The data directory holds a backup that was restored, and only an operator can say whether the cluster is to go on with it. The detail says how."},
		{ReasonRolledBack, "The local WAL ends before a position that this member had already flushed, for example after a rollback to a disk snapshot. The member releases the lease and runs read-only. It becomes the primary only by a forced failover, on a new timeline."},
		{ReasonAheadOfPrimary, "This standby has more WAL than its primary on the same timeline, which proves that the primary has lost WAL. The standby disconnects, keeps its data, and tells the leader to step down."},
		{ReasonNotBest, "Another member that can act has more WAL, a higher priority, or is named by a request. It is to take the lease; if it does not, the next look decides anew."},
		{ReasonAcquiring, "This node is the best candidate and rule R4 allows it: it takes the lease."},
		{ReasonBootstrapRace, "The cluster does not exist. This node claims to create it; one claim wins."},
		{ReasonBootstrapping, "The claim is this node's: initdb, then the lease, then the start as primary."},
		{ReasonWaitBootstrap, "Another member creates the cluster, or must."},
		{ReasonPaused, "The cluster is in pause. PostgreSQL is left as it is."},
		{ReasonPausedLeader, "The cluster is in pause and this node leads: it renews, and carries out requests that name a candidate."},
		{ReasonDCSUnreachable, "The store does not answer. A leader serves until the fence, unless failsafe mode keeps it; a replica goes on; nothing is promoted."},
		{ReasonFailsafe, "The store does not answer, and enough members of the failsafe list have promised to let nobody else take the lease: this node goes on leading. It asks again all the time."},
		{ReasonFailsafeGranted, "The leader goes on without the store, and this node has promised to let it. It follows, and neither takes the lease nor votes before the promise has run out."},
		{ReasonWaitVotes, "This node is the best candidate and has waited long enough, but the last holder may be going on without the store: votes of the failsafe list are needed. The detail says whose are missing, and what an operator can do."},
		{ReasonStopping, "The process was asked to end. The leadership is handed over, then PostgreSQL stops."},
		{ReasonStopped, "Everything is down, or left as it is in pause. The process ends."},
	}
}
