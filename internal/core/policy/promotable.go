package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres/wal"
)

// Candidate is another member together with its eligibility for promotion.
type Candidate struct {
	Peer
	Eligible bool // the member may be promoted
	// Why explains why the member may not be promoted, or why another is preferred. It is empty for the best candidate.
	Why string
	// Transient indicates that the member is ineligible for a transient reason, for example because it is still
	// catching up after a leader change.
	Transient bool
}

// EvaluateCandidates evaluates all members other than v.Self for promotion. It returns the eligible members first, best
// to worst, followed by the others sorted by name. A request in the failover key is taken into account.
//
// Elections, switchovers, the REST API and the command line all use it. A caller outside the cluster passes as much of
// the leader's View as it knows.
func EvaluateCandidates(v View, c Config) []Candidate {
	all, site := make([]Candidate, len(v.Peers)), tieBreakSite(v)
	for i, p := range v.Peers {
		p.Connected = p.Connected && runsPrimary(v) // Only a running primary sends its remaining WAL.
		p.Degraded = whyDegraded(v, p.Name)
		why, transient := whyIneligible(v, c, p)
		all[i] = Candidate{Peer: p, Eligible: !why.Applies(), Why: why.String(), Transient: transient}
	}
	slices.SortStableFunc(all, func(a, b Candidate) int {
		if !a.Eligible || !b.Eligible {
			return compareTrueFirst(a.Eligible, b.Eligible)
		}
		return compareCandidates(a.Peer, b.Peer, site)
	})
	for i := range all {
		switch p := &all[i]; {
		case !p.Eligible:
		case runsPrimary(v) && !p.Connected:
			p.Why = "it is not streaming from the leader"
		case i > 0:
			p.Why = describePreference(all[0].Peer, p.Peer, site, "it")
		}
	}
	return all
}

// bestCandidate returns the best candidate, which is eligible if any is. It returns the zero Candidate if all is empty.
func bestCandidate(all []Candidate) Candidate {
	if len(all) == 0 {
		return Candidate{}
	}
	return all[0]
}

// candidateByName returns the candidate with the given name, or the zero Candidate if there is none.
func candidateByName(all []Candidate, name string) Candidate {
	i := slices.IndexFunc(all, func(p Candidate) bool { return p.Name == name })
	if i < 0 {
		return Candidate{}
	}
	return all[i]
}

// whyIneligible returns why another member may not be promoted. transient is true if the cause can clear within seconds.
// Only a running replica can replace a running primary. If no primary is running, a member whose server is down also
// qualifies, and is started first.
func whyIneligible(v View, c Config, p Peer) (why Cause, transient bool) {
	planned, detail := runsPrimary(v), ""
	if p.Detail != "" {
		detail = " (" + p.Detail + ")"
	}
	// If this node is unhealthy too, neither defers to the other because of that, and WAL positions decide as usual.
	isNoHealthier := v.Self.StepDown.Applies() && !v.Lease.Open && healthyMembersStillHaveTime(v, c)
	mismatch := peerCollationMismatch(v, p.Name)
	excluded := whyCollationsExclude(v, c, p.Name, mismatch)
	switch {
	case !p.Polled || !p.Reachable:
		return causef("it is unreachable%s", detail), false
	case p.Tags.NoFailover():
		return "it is tagged nofailover", false
	case excluded.Applies():
		return excluded, false
	case needsFailoverRequest(v, c, p.Name):
		return textFailoverIsManual, false
	case awaitsElectionAfterCrash(v, p.Name):
		return textStaysOutAfterCrash, false
	case p.Ineligible && !isNoHealthier:
		return causef("it reports itself as ineligible%s", detail), false
	case !p.Running && (planned || p.Patroni):
		return "its PostgreSQL is not responding", false
	case p.Degraded.Applies() && p.Degraded != mismatch && switchoverExcludesDegraded(v):
		return causef("it is degraded: %s; fix that, or accept it with --allow-degraded", p.Degraded), false
	case p.DiskStalled && planned:
		return "a write to its state directory is overdue", true
	case !p.InRecovery && planned:
		return "its PostgreSQL is not a replica", false
	case !p.Patroni && p.StoreAge > c.Dynamic.TTL:
		return causef("it has not reached the DCS for %v", roundForDisplay(p.StoreAge)), true
	case p.End.LSN == 0:
		return "its WAL position is unknown", true
	}
	local := v.Server.Branch.End.Timeline
	onOtherTimeline := p.End.Timeline != 0 && local != 0 && p.End.Timeline != local
	if v.Server.Role == RolePrimary && onOtherTimeline {
		return causef("it is on timeline %d, but the leader is on timeline %d", p.End.Timeline, local), true
	}
	if why := whyCannotWinVotes(v, c, p.Name); why.Applies() {
		return why, false
	}
	if !planned && !p.Patroni {
		if why := whyBranchDiverged(v, p.History, p.End, p.Promotions); why.Applies() {
			return why, true
		}
	}
	return whyPromotionLosesWAL(v, c, p)
}

// whyPromotionLosesWAL is the part of whyIneligible that an operator's request can waive.
func whyPromotionLosesWAL(v View, c Config, p Peer) (why Cause, transient bool) {
	planned, r := runsPrimary(v), v.Cluster.Failover
	isRequested := r.Err == nil && r.Candidate == p.Name
	isFailover := r.Leader == ""
	// A request lifts the limit on the candidate's lag, except for a switchover whose primary is still running and can
	// wait.
	acceptsLag := isRequested && (isFailover || !planned)
	// A switchover must not lose commits. Nor must a failover that was requested before the leader was lost.
	operatorKnowsRisk := isFailover && (planned || failoverOverridesChecks(v, c))
	acceptsLoss := isRequested && operatorKnowsRisk
	if p.RolledBack && !acceptsLoss {
		return "it has not yet recovered all of the WAL that it had flushed", true
	}
	if why := whyMayLackCommits(v, c, p.Name, p.End.LSN); why.Applies() && !acceptsLoss && !isUnlistedCandidate(v, c, p.Name) {
		return why, false
	}
	// That member waits for one that has all of the WAL, even if it is on a later timeline. If this node deferred to it,
	// each would wait for the other.
	if missing := missingWALBytesAt(v, p.End.LSN); missing > 0 && missingWALBytes(v) == 0 && !acceptsLag {
		return causef("it lacks %d bytes of the previous leader's WAL, which this node has", missing), false
	}
	if why := whyLagging(v, c, p.End.LSN); why.Applies() && !acceptsLag {
		// A synchronous standby is exempt only in a failover, because a switchover can wait for a standby that keeps up. A
		// Patroni member applies the limit to itself regardless, so it would never take over.
		if isExempt := !planned && !p.Patroni && isExemptFromDefaultMaxLag(v, c, p.Name, p.End); !isExempt {
			return why, true
		}
	}
	return noCause, false
}

// compareCandidates defines a total order of eligible members, so that nodes with the same information elect the same
// winner. The criteria are, in order:
//   - connected to the running primary;
//   - a later timeline, then more WAL (the lineage has been checked already);
//   - PostgreSQL is running;
//   - not degraded;
//   - in the given site (see tieBreakSite);
//   - a higher failover priority;
//   - more logical slots that are ready, because the consumers of the others would miss changes;
//   - not in recovery;
//   - more WAL replayed, because a promotion must replay the rest;
//   - the name.
//
// Among members that stream from the primary that is about to stop, received WAL comes after all preferences and replay.
// The primary sends them the rest, and their positions were read while it was still writing.
func compareCandidates(a, b Peer, site string) int {
	byWAL := b.End.Compare(a.End)
	byPriority := cmp.Or(compareDegradedLast(a, b), compareSites(a, b, site),
		cmp.Compare(b.Tags.FailoverPriority(), a.Tags.FailoverPriority()), cmp.Compare(b.ReadySlots, a.ReadySlots))
	replayed := cmp.Compare(b.Replayed, a.Replayed)
	if a.Connected && b.Connected {
		byWAL, byPriority = cmp.Or(byPriority, replayed), byWAL
	}
	return cmp.Or(compareTrueFirst(a.Connected, b.Connected), byWAL, compareTrueFirst(a.Running, b.Running), byPriority,
		compareTrueFirst(!a.InRecovery, !b.InRecovery), replayed, cmp.Compare(a.Name, b.Name))
}

// CompareTrueLast is a comparison function that sorts false before true.
func CompareTrueLast(a, b bool) int { return compareTrueFirst(b, a) }

func compareTrueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// describePreference explains why a is preferred to b. The text refers to b as called.
func describePreference(a, b Peer, site, called string) string {
	priorityA, priorityB := a.Tags.FailoverPriority(), b.Tags.FailoverPriority()
	samePriority := priorityA == priorityB
	sameWAL := a.End == b.End || b.Connected // A member that streams from the primary receives the rest.
	switch {
	case a.Connected && !b.Connected:
		return fmt.Sprintf("%s is streaming from the leader, and %s is not", a.Name, called)
	case a.End == b.End && a.Running && !b.Running:
		return fmt.Sprintf("%s has the same WAL position (%v), and its PostgreSQL is running", a.Name, a.End)
	case sameWAL && compareDegradedLast(a, b) < 0:
		return fmt.Sprintf("%s is sound, and %s is degraded (%s)", a.Name, called, b.Degraded)
	case sameWAL && compareSites(a, b, site) < 0:
		return fmt.Sprintf("%s is in site %s, and %s is not", a.Name, site, called)
	case sameWAL && samePriority && a.ReadySlots > b.ReadySlots:
		return fmt.Sprintf("%s has more logical slots that are ready (%d) than %s (%d)", a.Name, a.ReadySlots, called, b.ReadySlots)
	case sameWAL && samePriority && a.Replayed > b.Replayed:
		return fmt.Sprintf("%s has replayed more WAL (%v) than %s (%v)", a.Name, a.Replayed, called, b.Replayed)
	case a.End == b.End && samePriority && a.InRecovery == b.InRecovery:
		return fmt.Sprintf("%s has the same WAL position (%v), and its name sorts first", a.Name, a.End)
	case sameWAL && priorityA > priorityB:
		return fmt.Sprintf("%s has a higher failover priority (%d) than %s (%d)", a.Name, priorityA, called, priorityB)
	case a.End.Compare(b.End) > 0:
		return fmt.Sprintf("%s has more WAL (%v) than %s (%v)", a.Name, a.End, called, b.End)
	}
	return fmt.Sprintf("%s has the same WAL position (%v) and was a primary", a.Name, a.End)
}

// describeRejections lists why each of the other members is not promoted.
func describeRejections(all []Candidate) string {
	if len(all) == 0 {
		return "there is no other member"
	}
	why := make([]string, len(all))
	for i, p := range all {
		why[i] = p.Name + ": " + p.Why
	}
	return strings.Join(why, "; ")
}

// lagBehindLeader returns how many bytes a position is behind the last position that the leader published.
func lagBehindLeader(v View, at wal.LSN) int64 {
	end := v.Cluster.Status.Optime
	if end <= at {
		return 0
	}
	return int64(end - at)
}

// whyLagging applies if a position is more than maximum_lag_on_failover behind the leader's.
func whyLagging(v View, c Config, at wal.LSN) Cause {
	lag, limit := lagBehindLeader(v, at), c.Dynamic.MaximumLagOnFailover
	if lag <= limit {
		return noCause
	}
	return causef("it lags by %d bytes, more than maximum_lag_on_failover (%d)", lag, limit)
}

// isExemptFromDefaultMaxLag reports whether a member is exempt from the default of maximum_lag_on_failover, because it is a
// synchronous standby and still has the WAL that the last primary saw it flush. Otherwise a large transaction would
// prevent a failover that loses no acknowledged commit. See "Lagging synchronous standbys" in docs/internals/arguments.md.
func isExemptFromDefaultMaxLag(v View, c Config, name string, end wal.Position) bool {
	// A standby leader that announces its promotion is no longer marked as one, even if the promotion then fails.
	announced := v.Lease.Metadata.Promotion
	wasStandbyLeader := v.Lease.Holder == name && (v.Lease.Metadata.StandbyLeader || announced.Member() == name)
	if hasRemoteData := name == v.Self.Name && v.Server.RemoteData; wasStandbyLeader && hasRemoteData {
		// This node published the leader's position itself, before it took the data of a remote cluster with less WAL. It
		// would never reach that position again.
		return true
	}
	sync, flushed := v.Cluster.Sync, flushedWAL(v)
	recorded, isRecorded := flushed.Members[name]
	commitsWaited := c.isSynchronous() && flushed.CommitsWait && IsSyncLeader(sync, flushed.Primary)
	hasAcknowledgedWAL := sync.IsVoter(name) && isRecorded && !endsBefore(end, recorded)
	// The announcement of a promotion resets CommitsWait. If that promotion stalls, the next candidate would lose its exemption,
	// although no commit has been acknowledged since. It keeps the exemption if it has all WAL that the stalled candidate had.
	isUnfinished := flushed.Primary == announced.Member() && flushed.Members[flushed.Primary].Timeline < announced.Timeline
	equalsCandidate := c.isSynchronous() && isUnfinished && !endsBefore(end, wal.Position{Timeline: announced.Timeline - 1, LSN: announced.LSN})
	return c.Dynamic.MaximumLagIsDefault && (commitsWaited || equalsCandidate) && hasAcknowledgedWAL
}

// whySelfIneligible returns why this node may not be promoted. It corresponds to whyIneligible, but more is known about
// this node than about another member. isNamed is true if a request or the previous leader named this node.
func whySelfIneligible(v View, c Config, isNamed bool) Cause {
	s := v.Server
	// A leader that handed over may resume unasked, unless a Patroni member has been the leader since.
	isAuthorized := isNamed && !mayResumeAsLeader(v)
	switch {
	case v.Cluster.HasLeftThisDCS():
		return "the cluster has moved to another DCS"
	case v.Self.Ineligible.Applies():
		return v.Self.Ineligible
	case v.Self.StepDown.Applies() && !isNamed && defersToHealthierMember(v, c):
		return v.Self.StepDown
	case v.Self.Tags.NoFailover() && !isNamed:
		return "it is tagged nofailover"
	case needsFailoverRequest(v, c, v.Self.Name) && !isAuthorized:
		return textFailoverIsManual
	case awaitsElectionAfterCrash(v, v.Self.Name):
		return textStaysOutAfterCrash
	case s.Data != DataReady:
		return "its data directory is empty or unusable"
	case s.Process == ProcessRunning && !s.Responsive:
		return "its PostgreSQL is not responding"
	case s.Process != ProcessRunning && s.Process != ProcessNone:
		return "its PostgreSQL is not running under pgregent's guard process"
	case s.Branch.End.LSN == 0:
		return "its WAL position is unknown"
	}
	if why := whyCannotWinVotes(v, c, v.Self.Name); why.Applies() {
		return why
	}
	if s.Restore.Present {
		return Cause(whyRestoredDataMayNotLead(v).String())
	}
	if why := whyCollationsExclude(v, c, v.Self.Name, v.Self.Collations.Mismatch); why.Applies() {
		return why
	}
	if why := whyRolledBack(v); why.Applies() {
		if acceptsRolledBackData(v) {
			return noCause
		}
		return why
	}
	if why := whyDiverged(v); why.Applies() && !acceptsDivergedData(v) {
		return why
	}
	// Being named does not waive this check. The previous leader and its successor had all of its WAL, but a Patroni
	// member may have been the leader since and acknowledged more commits.
	needsNoListing := isForcedTakeover(v, c) || isUnlistedCandidate(v, c, v.Self.Name)
	if why := whyMayLackCommits(v, c, v.Self.Name, s.Branch.End.LSN); why.Applies() && !needsNoListing {
		return why
	}
	// Safety: the last primary cannot lag behind itself. A published position beyond its WAL is its predecessor's, and the
	// promotion has already abandoned that WAL. A loss of its own WAL is a rollback, which was checked above.
	if isNamed || isLastPromotedHolder(v) || isExemptFromDefaultMaxLag(v, c, v.Self.Name, s.Branch.End) {
		return noCause
	}
	return whyLagging(v, c, s.Branch.End.LSN)
}

// defersToHealthierMember reports whether this unhealthy node leaves the lease to a healthy member. It does so for a
// limited time: that member may be blocked by something not visible here, and a primary with a nearly full disk is
// better than none. Without a lease record it never defers, because the waiting time is unknown and a replica's data is
// not adopted.
func defersToHealthierMember(v View, c Config) bool {
	if !v.Lease.Present || !healthyMembersStillHaveTime(v, c) {
		return false
	}
	return !PeersPolledRecently(v) || len(successors(v, c)) > 0
}

// healthyMembersStillHaveTime reports whether other members still have time to acquire the lease before an unhealthy
// one does.
func healthyMembersStillHaveTime(v View, c Config) bool {
	return !v.Lease.Present || v.Lease.VersionAge <= 2*v.Lease.TTL+releaseTargetTimeout(c)
}
