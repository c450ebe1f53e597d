package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/syncrep"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Crash recovery replays the WAL from the redo point, and a promotion replays it from the standby's replay position.
// A failover after a crash of the primary therefore saves the WAL between the two, wherever the WAL ends. The leader
// releases the lease if that is at least crash_failover_threshold and no commit is lost. "Failover after a crash" in
// docs/safety.md gives the safety argument.

// Crash describes a server that ran as the primary of this node's latest epoch, and whose processes have all exited
// unexpectedly. The zero value means that there is no such server.
type Crash struct {
	Redo    wal.LSN // where crash recovery would start
	Flushed wal.LSN // the flush position when the server last responded; a lower bound of the end of the WAL
	// CommitsWaited reports whether the server's default of synchronous_commit made commits wait for standbys.
	CommitsWaited bool
	// LogicalSlots names the server's logical replication slots.
	LogicalSlots []string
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

// hasLongRecovery reports whether the local server has crashed with enough WAL to replay that a failover may be
// faster.
func hasLongRecovery(v View, c Config) bool {
	return hasCrashed(v) && mayContinueTimeline(v) && savesEnoughReplay(v, c, v.Server.Crash.Flushed)
}

// savesEnoughReplay reports whether a server that has replayed up to the given position is far enough ahead of crash
// recovery to justify a failover.
func savesEnoughReplay(v View, c Config, replayed wal.LSN) bool {
	threshold, redo := c.Dynamic.CrashFailoverThreshold, v.Server.Crash.Redo
	return threshold >= 0 && replayed >= redo && int64(replayed-redo) >= threshold
}

// decideAfterCrash chooses between recovery in place and a failover. It requires hasLongRecovery, and that every
// process of the server has exited (rule R8).
func decideAfterCrash(v View, c Config) Decision {
	if why := whyNoCrashFailover(v, c); why != "" {
		return recoverInPlace(v, c, why)
	}
	crash := v.Server.Crash
	d := Decision{Reason: ReasonCrashFailover, Wake: crashPollInterval / 2,
		Detail: fmt.Sprintf("PostgreSQL crashed with at least %d MB of WAL to replay", (crash.Flushed-crash.Redo)>>20)}
	// FindWALEnd precedes SendWAL after every crash, so this cannot be the transfer of an earlier one.
	sentWAL := v.LastTask.Kind == TaskSendWAL
	positionsFinalFor, awaitsReceiver := crash.Ago, false
	if sentWAL && v.LastTask.Failed == "" {
		positionsFinalFor = min(crash.Ago, v.LastTask.Ago)
		receiver, isMember := peerByName(v, v.LastTask.Member)
		awaitsReceiver = isMember && receiver.Age > v.LastTask.Ago
	}
	collecting := positionsFinalFor < crashReportTimeout || awaitsReceiver
	if collecting && v.Lease.SinceRenewal >= min(positionsFinalFor, crashPollInterval) {
		d.Actions = []Action{Renew{}} // A renewal makes the other members observe their servers.
	}
	if needsAllWAL(v, c) && v.Server.Branch.End.LSN == 0 {
		d.Detail += "; finding the end of the local WAL"
		d.Actions = append(d.Actions, FindWALEnd{TailOnly: true})
		return d
	}
	if peersFresh(v) {
		release, why := losslessRelease(v, c)
		transfer, canTransfer := unsentWAL(v, c)
		switch {
		case why == "":
			d.Detail += "; releasing the lease to " + nameOrAnyMember(release.Target) + ", because a failover is faster"
			d.Actions = []Action{release}
			return d
		case canTransfer && !sentWAL:
			d.Detail += fmt.Sprintf("; sending the last %d bytes to %s", transfer.To-transfer.From.LSN, transfer.Member)
			d.Actions = append(d.Actions, transfer)
			return d
		case !collecting && sentWAL && v.LastTask.Failed != "":
			return recoverInPlace(v, c, "the last WAL could not be sent to "+v.LastTask.Member+": "+v.LastTask.Failed)
		case !collecting:
			return recoverInPlace(v, c, why)
		}
	}
	d.Detail += "; polling the standbys"
	d.PollPeers = true
	return d
}

// recoverInPlace restarts a crashed primary although its recovery is long, and says why.
func recoverInPlace(v View, c Config, why string) Decision {
	d := startLeader(v, c)
	d.Detail += "; not failing over, because " + why
	return d
}

// whyNoCrashFailover returns what rules out a failover regardless of the standbys' positions, or "".
func whyNoCrashFailover(v View, c Config) string {
	synchronous := c.Dynamic.SynchronousMode != ""
	promotablePatroni := slices.IndexFunc(v.Peers, func(p Peer) bool { return p.Patroni && !p.Tags.NoFailover() })
	switch {
	case len(v.Peers) == 0:
		return "there is no other member"
	case v.Self.Tags.NoFailover() || v.Self.Ineligible != "":
		return "this node could not acquire the lease again if no standby took over"
	case promotablePatroni >= 0:
		return v.Peers[promotablePatroni].Name + " runs Patroni, which may take over regardless of the WAL that it lacks"
	case synchronous && !strings.EqualFold(v.Cluster.Sync.Leader, v.Self.Name):
		return "this node has not published its synchronous standbys yet"
	case synchronous && !v.Server.Crash.CommitsWaited:
		return "the synchronous_commit setting does not wait for standbys"
	case v.LastTask.Kind == TaskFindWALEnd && v.LastTask.Failed != "":
		return "the end of the local WAL is unknown: " + v.LastTask.Failed
	case peersFresh(v): // The lease is not released before that.
		return whyConsumerMayMissChanges(v)
	}
	return ""
}

// whyConsumerMayMissChanges names a member that could take over without one of the crashed primary's logical slots, or
// returns "". The target of the release is not the only one: if it fails, any member with all of the WAL may take over.
func whyConsumerMayMissChanges(v View) string {
	for _, p := range v.Peers {
		for _, slot := range v.Server.Crash.LogicalSlots {
			if !p.Tags.NoFailover() && !slices.Contains(p.ReadySlotNames, slot) {
				return fmt.Sprintf("%s is not known to have a ready copy of the logical replication slot %s", p.Name, slot)
			}
		}
	}
	return ""
}

// needsAllWAL reports whether the next leader must have all of the local WAL. In the synchronous modes, the acknowledged
// commits suffice for clients, but the consumer of a logical slot may have read further (hazard B16).
func needsAllWAL(v View, c Config) bool {
	return c.Dynamic.SynchronousMode == "" || len(v.Server.Crash.LogicalSlots) > 0
}

// losslessRelease returns the release that starts a failover, or why a failover would lose commits or be no faster.
func losslessRelease(v View, c Config) (r Release, whyNot string) {
	all := EvaluateCandidates(v, c)
	eligible := slices.DeleteFunc(slices.Clone(all), func(p Candidate) bool { return !p.Eligible })
	if len(eligible) == 0 {
		return r, "no standby can be promoted (" + describeRejections(all) + ")"
	}
	if why := whyTooFewSyncStandbys(v, c, all); why != "" {
		return r, why
	}
	if needsAllWAL(v, c) {
		return releaseToCompleteStandby(v, c, eligible)
	}
	return releaseToElection(v, c, eligible)
}

// releaseToElection leaves the choice to the synchronous standbys. The release names no target and no end of WAL, so
// the winner needs a quorum as after the loss of this machine, and has every acknowledged commit.
func releaseToElection(v View, c Config, eligible []Candidate) (r Release, whyNot string) {
	for _, p := range eligible { // Any of them may turn out to have the most WAL.
		if !savesEnoughReplay(v, c, p.Replayed) {
			return r, describeSlowReplay(p)
		}
	}
	return Release{Unable: true, Crashed: true}, ""
}

// whyTooFewSyncStandbys returns why the synchronous standbys cannot support a failover, or "". A standby with all of the
// local WAL needs no quorum, but only a quorum can show that this WAL has every acknowledged commit.
func whyTooFewSyncStandbys(v View, c Config, candidates []Candidate) string {
	if c.Dynamic.SynchronousMode == "" {
		return ""
	}
	voters := 0
	for _, p := range v.Peers {
		// A release with the end of the WAL skips the election, which would otherwise wait for final positions.
		final := !needsAllWAL(v, c) || !p.ReplayingLocalWAL && p.Age+p.EndAge <= v.Server.Crash.Ago
		if p.Reachable && p.Running && !p.RolledBack && final && v.Cluster.Sync.IsVoter(p.Name) {
			voters++
		}
	}
	if need := v.Cluster.Sync.Quorum + 1; voters < need {
		return fmt.Sprintf("too few synchronous standbys are available (need %d, have %d)", need, voters)
	}
	for _, p := range candidates {
		// Its commits would wait for this node to recover and rejoin: for one loop_wait, or without limit in strict mode.
		if p.Eligible && !hasStandbyBesides(v, c, p.Peer) {
			return p.Name + " would have no synchronous standby"
		}
	}
	return ""
}

// hasStandbyBesides reports whether another running peer could become a synchronous standby of the named one.
func hasStandbyBesides(v View, c Config, next Peer) bool {
	placement := syncrep.Placement{Mode: c.Dynamic.SynchronousCrossSite, LeaderSite: next.Site}
	return slices.ContainsFunc(v.Peers, func(p Peer) bool {
		return p.Name != next.Name && p.Reachable && p.Running && !p.Tags.NoSync() && placement.Allows(p.Site)
	})
}

// releaseToCompleteStandby hands over to a standby that has all of the local WAL. The release records the end of that
// WAL, so no member with less takes over while this node can resume (invariants I15, I23).
func releaseToCompleteStandby(v View, c Config, eligible []Candidate) (r Release, whyNot string) {
	end := v.Server.Branch.End
	for _, p := range v.Peers {
		if p.End.Compare(end) > 0 { // The start of the primary determines whether the data directory was rolled back.
			return r, fmt.Sprintf("%s is ahead of the local WAL (%v, %v)", p.Name, p.End, end)
		}
	}
	whyNot = fmt.Sprintf("no standby has received all of the local WAL (it ends at %v, that of %s at %v)", end,
		eligible[0].Name, eligible[0].End)
	for _, p := range eligible {
		switch {
		case p.End != end:
		case savesEnoughReplay(v, c, p.Replayed):
			return Release{Target: p.Name, End: end, Crashed: true}, ""
		default:
			whyNot = describeSlowReplay(p)
		}
	}
	return r, whyNot
}

// unsentWAL returns the transfer after which a standby has all of the local WAL, if that is needed. The WAL senders
// exit with the postmaster, so a busy primary usually leaves its last commits unsent.
func unsentWAL(v View, c Config) (SendWAL, bool) {
	end := v.Server.Branch.End
	if !needsAllWAL(v, c) || slices.ContainsFunc(v.Peers, func(p Peer) bool { return p.End.Compare(end) > 0 }) {
		return SendWAL{}, false
	}
	all := EvaluateCandidates(v, c)
	if whyTooFewSyncStandbys(v, c, all) != "" {
		return SendWAL{}, false
	}
	for _, p := range all {
		peer, _ := peerByName(v, p.Name)
		polledAfterCrash := peer.Age < v.Server.Crash.Ago
		lacksLittle := p.End.Timeline == end.Timeline && p.End.LSN < end.LSN && end.LSN-p.End.LSN <= wal.MaxTransfer
		if p.Eligible && polledAfterCrash && lacksLittle && savesEnoughReplay(v, c, p.Replayed) {
			return SendWAL{Member: p.Name, From: p.End, To: end.LSN}, true
		}
	}
	return SendWAL{}, false
}

func describeSlowReplay(p Candidate) string {
	return fmt.Sprintf("promoting %s would not be faster (it has replayed WAL up to %v)", p.Name, p.Replayed)
}

// staysOutAfterCrash reports whether a member has just released the lease with releaseToElection. It would otherwise
// win that election, because it has the most WAL. After crashElectionTimeout it does, and recovers in place.
func staysOutAfterCrash(v View, name string) bool {
	l := v.Lease
	releasedToElection := !l.Held && l.Holder == name && l.Metadata.Crashed && l.Metadata.End.LSN == 0
	return releasedToElection && l.VersionAge < crashElectionTimeout && v.Cluster.Failover.Candidate != name
}

const textStaysOutAfterCrash = "its PostgreSQL has just crashed, and a standby can take over faster than it recovers"
