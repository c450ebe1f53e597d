package forecast

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// candidate is a remaining member's outcome in an election. Why is empty for the member that wins.
type candidate struct {
	member
	policy.Candidate
	lacksOnlyVotes bool // it would win if it had the failsafe votes
}

// Candidates returns whether each remaining member could be promoted if the leader failed now, and why it would not be.
func Candidates(snap dcs.Snapshot, statuses []api.PollResult) (all []policy.Candidate) {
	outcomes, _ := newScenario(snap, statuses, []string{cluster.FromSnapshot(snap).Leader.Name}).elect()
	for _, c := range outcomes {
		all = append(all, c.Candidate)
	}
	return all
}

// elect returns the outcome for each remaining member, and the index of the winner or -1.
func (s *scenario) elect() (all []candidate, winner int) {
	for _, isLastResort := range []bool{false, true} {
		all = nil
		for _, m := range s.survivors {
			all = append(all, s.evaluate(m, isLastResort))
		}
		if winner = slices.IndexFunc(all, func(c candidate) bool { return c.Why == "" }); winner >= 0 {
			break
		}
	}
	return all, winner
}

// evaluate returns the outcome of the election for m, among the members that it reaches. With isLastResort, the members that
// would rather leave the lease to others compete too.
func (s *scenario) evaluate(m member, isLastResort bool) candidate {
	v, config := s.electionView(m, isLastResort), policy.Config{Dynamic: s.Config.Dynamic}
	v.Peers = policy.AfterPassingWAL(v, config)
	ranking := policy.EvaluateCandidates(v, config)
	rank := slices.IndexFunc(ranking, func(c policy.Candidate) bool { return c.Name == m.Member })
	c := candidate{member: m, Candidate: ranking[rank]}
	why := cmp.Or(s.whyCutOffFromDCS(m), m.whyWithdrawn())
	if c.Eligible || c.End.LSN == 0 {
		why = cmp.Or(why, s.promotionObstacle(m).Cause)
	}
	if why != "" {
		c.Candidate = policy.Candidate{Peer: c.Peer, Why: why}
	}
	if !c.Eligible {
		return c
	}
	better := ""
	for i, o := range ranking {
		isPreferred := i < rank
		if o.End == c.End && o.Patroni != c.Patroni { // In a tie, pgregent does not wait for Patroni, and is faster.
			isPreferred = c.Patroni
		}
		if isPreferred && o.Eligible && policy.HasElectionQuorum(v, config, o.Peer) {
			better = cmp.Or(better, o.Name)
		}
	}
	missingVotes := s.whyTooFewVotes(m, policy.IsStandIn(v, config, m.Member))
	switch {
	case better != "":
		c.Why = cmp.Or(c.Why, better+" has the same WAL position, and acts sooner than Patroni")
	case !policy.HasElectionQuorum(v, config, c.Peer):
		c.Why = "it may lack acknowledged commits; too few other synchronous standbys are reachable and not ahead of it"
	case s.record.Paused && s.record.State == lease.StateHeld && s.record.Holder != m.Member && !c.Patroni:
		c.Why = "the lease of " + s.record.Holder + " does not expire, because it was last renewed while the cluster was paused"
	case missingVotes != "" && !s.allowsEarlyFailover(m):
		c.Why, c.lacksOnlyVotes = missingVotes, true
	default:
		c.Why = ""
	}
	return c
}

// electionView returns what an observer next to m would see once the lease is available: the DCS, and the members that m reaches.
func (s *scenario) electionView(m member, isLastResort bool) policy.View {
	r := s.record
	v := policy.View{Cluster: s.Cluster, Server: policy.Server{SystemID: m.Status.SystemID},
		Failsafe: policy.Failsafe{Voters: m.failsafe.Ballot},
		Lease: policy.Lease{Present: r.Holder != "" && !r.Void, Holder: r.Holder, Held: r.State == lease.StateHeld,
			Acquirable: true, VersionAge: time.Hour}}
	v.Lease.Metadata, _ = cluster.ParseLeaseMetadata(r.Metadata)
	for _, key := range s.KnownMembers(s.Config.FailsafeMode) {
		p := policy.Peer{Name: key.Name, Polled: true}
		if o, remains := s.survivor(key.Name); remains && s.reaches(m.Member, key.Name) {
			p = o.peer
			p.End.LSN = s.expectedWALEnd(o, v.Lease.Metadata.Flushed)
			competesAnyway := isLastResort && o.agent.LastResort
			yieldsToMember := o.Member != m.Member && (o.whyWithdrawn() != "" || s.promotionObstacle(o).Code != "")
			p.Ineligible = p.Ineligible && !competesAnyway || yieldsToMember
			// Nobody waits for a member that cannot read the DCS, or for a leader that has lost its lease for lack of it.
			if o.agent.DCSReadError != "" || o.Member == s.Leader.Name && !s.canUseDCS(o) {
				p.StoreAge = time.Hour
			}
		}
		v.Peers = append(v.Peers, p)
	}
	return v
}

// transitTime is how long WAL may be in transit to a standby that counts as keeping up.
const transitTime = time.Second

// expectedWALEnd returns the position with which a member would enter an election.
//
// The position in its status is up to a loop_wait old. Under a heavy load, that alone exceeds maximum_lag_on_failover.
// A streaming standby is therefore assumed to have continued at its recent rate. The estimate only decides whether it is
// within that limit, so that it does not outrank a standby that is known to be.
func (s *scenario) expectedWALEnd(m member, flushed cluster.FlushedWAL) wal.LSN {
	end, required := m.peer.End.LSN, int64(s.Status.Optime)-s.Config.MaximumLagOnFailover
	if m.peer.Patroni || int64(end) >= required || !slices.ContainsFunc(s.statuses, acceptsWrites) {
		return end
	}
	end += wal.LSN(max(float64(m.agent.ReceiveRate)*(m.peer.EndAge+transitTime).Seconds(), 0))
	if recorded := flushed.Members[m.Member]; flushed.CommitsWait && recorded.Timeline == m.peer.End.Timeline && !m.peer.RolledBack {
		end = max(end, recorded.LSN) // The leader has seen it flush this much.
	}
	return min(end, wal.LSN(required))
}

// whyWithdrawn returns the member's own decision to stay out of an election because of its data, or "".
func (m member) whyWithdrawn() string {
	switch policy.Reason(m.agent.Reason) {
	case policy.ReasonForeignData, policy.ReasonRestored, policy.ReasonRolledBack, policy.ReasonOldVersion, policy.ReasonWaitBootstrap:
		return cmp.Or(m.agent.Detail, m.agent.Reason)
	}
	return ""
}

// promotionObstacle returns the reason for which a member's promotion is expected to fail, or the zero Problem.
func (s *scenario) promotionObstacle(m member) problem.Problem {
	// While the cluster has a leader, agents restart a stopped server, so one that is down has a fault.
	startsWithLease := s.Leader.Name == "" && m.Status.State == cluster.StateStopped &&
		api.FindProblem(problemcode.PostgresNotRunning, m.PollResult).Code == ""
	p := cmp.Or(api.FindProblem(problemcode.PromotionBlocked, m.PollResult), m.Probes.PromotionObstacle())
	switch {
	case m.key.DiskUnwritable:
		p = problem.Problem{Code: problemcode.DiskFull, Cause: "its file system is full, out of inodes or read-only",
			Remedy: "free space on " + m.Member + " and make sure that its file system is writable"}
	case m.Status.State == cluster.StateStarting && !m.isRunning():
		return problem.Problem{Code: problemcode.PostgresNotRunning,
			Cause: "its PostgreSQL is starting, and may become eligible when it has started"}
	case !m.isRunning() && !startsWithLease:
		return problem.Problem{Code: problemcode.PostgresNotRunning, Cause: "its PostgreSQL is not running, or does not respond"}
	}
	if p.Code != "" {
		p.Cause = "its promotion is expected to fail: " + p.Cause
	}
	return p
}

// whyTooFewVotes explains why m lacks the failsafe votes that it reports to need for an expired lease (rule R13), or returns "".
func (s *scenario) whyTooFewVotes(m member, isStandIn bool) string {
	ballot := m.failsafe.Ballot
	missing := slices.DeleteFunc(slices.Clone(ballot), func(name string) bool {
		o, remains := s.survivor(name)
		return remains && !o.peer.Patroni && o.failsafe.CanVote() && s.reaches(m.Member, name)
	})
	hasOwnVote := slices.Contains(ballot, m.Member) && m.failsafe.CanVote()
	needsNoOwnVote := isStandIn && !slices.Contains(ballot, m.Member)
	if len(ballot) == 0 || (hasOwnVote || needsNoOwnVote) && len(ballot)-len(missing) >= m.failsafe.BallotVotes {
		return ""
	}
	return fmt.Sprintf("it needs %s from %s (including its own); missing: %s", formatCount(m.failsafe.BallotVotes, "failsafe vote"),
		strings.Join(ballot, ", "), strings.Join(missing, ", "))
}

// allowsEarlyFailover reports whether m can replace the failed leader before its lease expires, which needs no failsafe votes
// (rule R15). It assumes that the keys of the members that are unreachable already expire first.
func (s *scenario) allowsEarlyFailover(m member) bool {
	v, config := s.electionView(m, false), policy.Config{Dynamic: s.Config.Dynamic}
	v.Self.Name, v.Server.Role = m.Member, policy.RoleReplica
	v.Cluster.Members = slices.DeleteFunc(slices.Clone(s.Members), func(key cluster.Member) bool {
		return slices.Contains(s.unreachableStandbys(), key.Name)
	})
	_, holderRemains := s.survivor(s.record.Holder)
	_, isMonitored := s.Member(s.Leader.Name) // The standbys need both of its keys.
	isRevocable := isMonitored && !holderRemains && !s.record.Pinned && s.commitsWaitForStandbys()
	return isRevocable && policy.MustMonitorLeaderHost(v, config) && !policy.IsIsolated(v, config)
}

// unreachableStandbys returns the members other than the leader that have a key but did not respond.
func (s *scenario) unreachableStandbys() []string {
	return slices.DeleteFunc(s.unreachableAmong(cluster.MemberNames(s.Members)), func(name string) bool { return name == s.Leader.Name })
}

// unreachableAmong returns those of the named members that did not respond, sorted.
func (s *scenario) unreachableAmong(names []string) []string {
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(names))), func(name string) bool {
		_, responds := s.status(name)
		return name == "" || name == "*" || responds
	})
}
