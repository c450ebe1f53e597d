package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/core/syncrep"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Crash recovery replays the WAL from the redo point, and a promotion replays it from the standby's replay position.
// A failover after a crash of the primary therefore saves the WAL between the two, wherever the WAL ends. The leader
// releases the lease if that is at least crash_failover_threshold and no commit is lost. "Failover after a crash" in
// docs/internals/arguments.md gives the safety argument.

// Crash describes a server that ran as the primary of this node's latest epoch, and whose processes have all exited
// unexpectedly. The zero value means that there is no such server.
type Crash struct {
	Redo    wal.LSN // where crash recovery would start
	Flushed wal.LSN // the flush position when the server last responded; a lower bound of the end of the WAL
	// CommitsWaited reports whether the server's default of synchronous_commit made commits wait for standbys.
	CommitsWaited bool
	// LogicalSlots names the server's logical replication slots.
	LogicalSlots []string
	// Subscribes reports whether the server had an enabled subscription.
	Subscribes bool
	// Ago is the time since the last process exited. Releasing a large shared memory segment can delay that.
	Ago time.Duration
}

const (
	// crashReportTimeout is how long after the last process has exited the standbys have to report their final
	// positions.
	crashReportTimeout = 300 * time.Millisecond
	// crashPollInterval is the time between requests for those positions.
	crashPollInterval = 100 * time.Millisecond
	// crashElectionTimeout is how long a crashed leader stays out of the election that it started.
	crashElectionTimeout = 5 * time.Second
)

func hasCrashed(v View) bool { return v.Server.Crash.Redo != 0 }

// needsLongCrashRecovery reports whether the local server has crashed with enough WAL to replay that a failover may be
// faster.
func needsLongCrashRecovery(v View, c Config) bool {
	return hasCrashed(v) && mayContinueTimeline(v) && replayProgressJustifiesFailover(v, c, v.Server.Crash.Flushed)
}

// replayProgressJustifiesFailover reports whether a server that has replayed up to the given position is far enough
// ahead of crash recovery to justify a failover.
func replayProgressJustifiesFailover(v View, c Config, replayed wal.LSN) bool {
	threshold, redo := c.Dynamic.CrashFailoverThreshold, v.Server.Crash.Redo
	return threshold >= 0 && replayed >= redo && int64(replayed-redo) >= threshold
}

// decideAfterCrash chooses between recovery in place and a failover. It requires needsLongCrashRecovery, and that every
// process of the server has exited (rule R8).
func decideAfterCrash(v View, c Config) Decision {
	if why := whyNoCrashFailover(v, c); why.Applies() {
		return recoverInPlace(v, c, why)
	}
	crash := v.Server.Crash
	d := Decision{Reason: ReasonCrashFailover, Wake: crashPollInterval / 2,
		Detail: fmt.Sprintf("PostgreSQL crashed with at least %d MB of WAL to replay", (crash.Flushed-crash.Redo)>>20)}
	// After every crash, the end of the WAL is searched for before any WAL is sent. If the last task was a transfer, it
	// therefore belongs to this crash.
	sentWAL := v.LastTask.Kind == TaskSendWAL
	positionsFinalFor, awaitsReceiver := crash.Ago, false
	if v.LastTask.HasSucceeded(TaskSendWAL) {
		positionsFinalFor = min(crash.Ago, v.LastTask.Ago)
		receiver, isMember := PeerByName(v, v.LastTask.Member)
		awaitsReceiver = isMember && receiver.Age > v.LastTask.Ago
	}
	collecting := positionsFinalFor < crashReportTimeout || awaitsReceiver
	if collecting && v.Lease.SinceRenewal >= min(positionsFinalFor, crashPollInterval) {
		d.Actions = []Action{Renew{}} // A renewal makes the other members observe their servers.
	}
	if successorNeedsAllWAL(v, c) && v.Server.Branch.End.LSN == 0 {
		d.Detail += "; finding the end of the local WAL"
		d.Actions = append(d.Actions, FindWALEnd{TailOnly: true})
		return d
	}
	if PeersPolledRecently(v) {
		release, why := planCrashFailover(v, c)
		transfer, canTransfer := planWALTransfer(v, c)
		switch {
		case !why.Applies():
			d.Detail += "; releasing the lease to " + nameOrAnyMember(release.Target) + ", because a failover is faster"
			d.Actions = []Action{release}
			return d
		case canTransfer && !sentWAL:
			d.Detail += fmt.Sprintf("; sending the last %d bytes to %s", transfer.To-transfer.From.LSN, transfer.Member)
			d.Actions = append(d.Actions, transfer)
			return d
		case !collecting && v.LastTask.HasFailed(TaskSendWAL):
			return recoverInPlace(v, c, causef("the last WAL could not be sent to %s: %s", v.LastTask.Member, v.LastTask.Failed))
		case !collecting:
			return recoverInPlace(v, c, why)
		}
	}
	d.Detail += "; polling the standbys"
	d.PollPeers = true
	return d
}

// recoverInPlace restarts a crashed primary although its recovery is long, and says why.
func recoverInPlace(v View, c Config, why Cause) Decision {
	d := startLeaderPostgres(v, c)
	d.Detail += "; not failing over, because " + why.String()
	return d
}

// whyNoCrashFailover returns what rules out a failover regardless of the standbys' positions.
func whyNoCrashFailover(v View, c Config) Cause {
	promotablePatroni := slices.IndexFunc(v.Peers, func(p Peer) bool { return p.Patroni && !p.Tags.NoFailover() })
	switch {
	case len(v.Peers) == 0:
		return "there is no other member"
	case v.Self.Tags.NoFailover() || v.Self.Ineligible.Applies():
		return "this node could not acquire the lease again if no standby took over"
	case promotablePatroni >= 0:
		return causef("%s runs Patroni, which may take over regardless of the WAL that it lacks", v.Peers[promotablePatroni].Name)
	case c.isSynchronous() && !IsSyncLeader(v.Cluster.Sync, v.Self.Name):
		return "this node has not published its synchronous standbys yet"
	case c.isSynchronous() && !v.Server.Crash.CommitsWaited:
		return "the synchronous_commit setting does not wait for standbys"
	case v.LastTask.HasFailed(TaskFindWALEnd):
		return causef("the end of the local WAL is unknown: %s", v.LastTask.Failed)
	case PeersPolledRecently(v): // The lease is not released before the members have responded, so this check is never skipped.
		return whyConsumerMayMissChanges(v)
	}
	return noCause
}

// whyConsumerMayMissChanges names a member that could take over without one of the crashed primary's logical slots. The
// slot's consumer would miss changes. Checking the intended successor does not suffice: if it fails, any member with all
// of the WAL may take over.
func whyConsumerMayMissChanges(v View) Cause {
	for _, p := range v.Peers {
		for _, slot := range v.Server.Crash.LogicalSlots {
			if !p.Tags.NoFailover() && !slices.Contains(p.ReadySlotNames, slot) {
				return causef("%s is not known to have a ready copy of the logical replication slot %s", p.Name, slot)
			}
		}
	}
	return noCause
}

// successorNeedsAllWAL reports whether the next leader must have all of the local WAL. In the synchronous modes, the
// acknowledged commits suffice for clients, but the consumer of a logical slot may have read further. It would then
// have changes that the new primary lacks. An apply worker stops waiting for the standbys when the postmaster dies, and
// confirms its commit to the publisher before it exits. The publisher would not send those rows again.
func successorNeedsAllWAL(v View, c Config) bool {
	return !c.isSynchronous() || len(v.Server.Crash.LogicalSlots) > 0 || v.Server.Crash.Subscribes
}

// planCrashFailover returns the release that starts a failover, or why a failover would lose commits or be no faster.
func planCrashFailover(v View, c Config) (r Release, whyNot Cause) {
	all := EvaluateCandidates(v, c)
	eligible := slices.DeleteFunc(slices.Clone(all), func(p Candidate) bool { return !p.Eligible })
	if len(eligible) == 0 {
		return r, causef("no standby can be promoted (%s)", describeRejections(all))
	}
	if why := whyTooFewSyncStandbys(v, c, all); why.Applies() {
		return r, why
	}
	if successorNeedsAllWAL(v, c) {
		return releaseToStandbyWithAllWAL(v, c, eligible)
	}
	return releaseToSyncStandbyElection(v, c, eligible)
}

// releaseToSyncStandbyElection leaves the choice to the synchronous standbys. The release names no target and no end of
// WAL, so the winner needs a quorum as after the loss of this machine, and has every acknowledged commit.
func releaseToSyncStandbyElection(v View, c Config, eligible []Candidate) (r Release, whyNot Cause) {
	for _, p := range eligible { // Any of them may turn out to have the most WAL.
		if !replayProgressJustifiesFailover(v, c, p.Replayed) {
			return r, describeSlowReplay(p)
		}
	}
	return Release{Unable: true, Crashed: true}, noCause
}

// whyTooFewSyncStandbys returns why the synchronous standbys cannot support a failover. They are needed even if one of
// them has all of the local WAL: the local data may have been rolled back, and only a quorum can show that it has every
// acknowledged commit.
func whyTooFewSyncStandbys(v View, c Config, candidates []Candidate) Cause {
	if !c.isSynchronous() {
		return noCause
	}
	voters := 0
	for _, p := range v.Peers {
		// A release that records the end of the WAL skips the election, so nothing would later notice a position that was
		// read before the standby had received its last WAL.
		reportedAfterCrash := !p.ReplayingLocalWAL && p.Age+p.EndAge <= v.Server.Crash.Ago
		hasUsablePosition := reportedAfterCrash || !successorNeedsAllWAL(v, c)
		isAvailable := p.Reachable && p.Running && !p.RolledBack
		if isAvailable && hasUsablePosition && v.Cluster.Sync.IsVoter(p.Name) {
			voters++
		}
	}
	if need := v.Cluster.Sync.Quorum + 1; voters < need {
		return causef("too few synchronous standbys are available (need %d, have %d)", need, voters)
	}
	for _, p := range candidates {
		// Its commits would wait for this node to recover and rejoin: for one loop_wait, or without limit in strict mode.
		if p.Eligible && !hasSyncCandidateBesides(v, c, p.Peer) {
			return causef("%s would have no synchronous standby", p.Name)
		}
	}
	return noCause
}

// hasSyncCandidateBesides reports whether another running peer could become a synchronous standby of the named one.
func hasSyncCandidateBesides(v View, c Config, next Peer) bool {
	placement := syncrep.Placement{Mode: c.Dynamic.SynchronousCrossSite, LeaderSite: next.Site}
	return slices.ContainsFunc(v.Peers, func(p Peer) bool {
		isUp := p.Reachable && p.Running
		maySynchronize := !p.Tags.NoSync() && placement.Allows(p.Site)
		return p.Name != next.Name && isUp && maySynchronize
	})
}

// releaseToStandbyWithAllWAL hands over to a standby that has all of the local WAL. The release records the end of that
// WAL, so no member with less takes over while this node can resume (invariants I15, I23).
func releaseToStandbyWithAllWAL(v View, c Config, eligible []Candidate) (r Release, whyNot Cause) {
	end := v.Server.Branch.End
	for _, p := range v.Peers {
		if p.End.Compare(end) > 0 {
			// The local data may have been rolled back, so its end must not be recorded as the end of all commits. The
			// restart of the primary checks for that.
			return r, causef("%s is ahead of the local WAL (%v, %v)", p.Name, p.End, end)
		}
	}
	whyNot = causef("no standby has received all of the local WAL (it ends at %v, that of %s at %v)", end,
		eligible[0].Name, eligible[0].End)
	for _, p := range eligible {
		switch {
		case p.End != end:
		case replayProgressJustifiesFailover(v, c, p.Replayed):
			return Release{Target: p.Name, End: end, Crashed: true}, noCause
		default:
			whyNot = describeSlowReplay(p)
		}
	}
	return r, whyNot
}

// planWALTransfer returns the transfer after which a standby has all of the local WAL, if that is needed. The WAL senders
// exit with the postmaster, so a busy primary usually leaves its last commits unsent.
func planWALTransfer(v View, c Config) (SendWAL, bool) {
	end := v.Server.Branch.End
	if !successorNeedsAllWAL(v, c) || slices.ContainsFunc(v.Peers, func(p Peer) bool { return p.End.Compare(end) > 0 }) {
		return SendWAL{}, false
	}
	all := EvaluateCandidates(v, c)
	if whyTooFewSyncStandbys(v, c, all).Applies() {
		return SendWAL{}, false
	}
	for _, p := range all {
		peer, _ := PeerByName(v, p.Name)
		polledAfterCrash := peer.Age < v.Server.Crash.Ago
		lacksLittle := p.End.Timeline == end.Timeline && p.End.LSN < end.LSN && end.LSN-p.End.LSN <= wal.MaxTransfer
		isFastSuccessor := p.Eligible && replayProgressJustifiesFailover(v, c, p.Replayed)
		if isFastSuccessor && polledAfterCrash && lacksLittle {
			return SendWAL{Member: p.Name, From: p.End, To: end.LSN}, true
		}
	}
	return SendWAL{}, false
}

func describeSlowReplay(p Candidate) Cause {
	return causef("promoting %s would not be faster (it has replayed WAL up to %v)", p.Name, p.Replayed)
}

// awaitsElectionAfterCrash reports whether a member has just released the lease after a crash, so that its synchronous
// standbys elect a successor. It has the most WAL, so it would win that election and run the long recovery after all.
// If no standby has taken over within crashElectionTimeout, it does.
func awaitsElectionAfterCrash(v View, name string) bool {
	l := v.Lease
	releasedAfterCrash := !l.Held && l.Holder == name && l.Metadata.Crashed
	releasedToElection := releasedAfterCrash && l.Metadata.End.LSN == 0
	return releasedToElection && l.VersionAge < crashElectionTimeout && v.Cluster.Failover.Candidate != name
}

const textStaysOutAfterCrash = "its PostgreSQL has just crashed, and a standby can take over faster than it recovers"
