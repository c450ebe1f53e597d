package forecast

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/problem"
)

// WhatIf forecasts what happens if the machines of the named members fail now. snap is the DCS content, and statuses
// holds the members' status. A member that is missing from statuses or unreachable also counts as failed. If the DCS
// is embedded, a failed machine takes its vote with it, and lost may name a witness.
//
// WhatIf ignores pending operator requests, and assumes that Patroni members decide like pgregent.
func WhatIf(snap dcs.Snapshot, statuses []api.PollResult, lost ...string) (health.Forecast, error) {
	s := newScenario(snap, statuses, lost)
	known := slices.Concat(cluster.MemberNames(s.KnownMembers(true)), s.voters.Names, []string{health.LostDCS})
	for _, name := range lost {
		if !slices.Contains(known, name) {
			return health.Forecast{}, fmt.Errorf("ha: %q is not a member of this cluster", name)
		}
	}
	return s.forecast(), nil
}

// forecast returns the outcome. It names broken links if the outcome would be better without them.
func (s *scenario) forecast() health.Forecast {
	f, links := s.outcome(), s.describeBrokenLinks()
	if f.Writes || links == "" {
		return f
	}
	repaired := *s
	repaired.ignoresLinks = true
	r := repaired.outcome()
	gainsLeader := f.Leader == "" && r.Leader != ""
	if r.Writes || gainsLeader || s.isDCSDown() != repaired.isDCSDown() {
		f.BrokenLinks, f.Why = links, "connections fail "+links+"; "+f.Why
	}
	return f
}

func (s *scenario) outcome() health.Forecast {
	f := health.Forecast{Lost: s.lost, Assumptions: s.assumptionsAboutFailures()}
	noLeader := func(reason problem.Code, why ...string) health.Forecast {
		f.Reason, f.Why = reason, strings.Join(slices.DeleteFunc(why, func(text string) bool { return text == "" }), "; ")
		return f
	}
	leader, keepsLease := s.survivor(s.Leader.Name)
	whyDemoted := ""
	if keepsLease && !s.canUseDCS(leader) {
		whyDemoted = s.whyLeaderNeedsDCS(leader)
		keepsLease = whyDemoted == ""
	}
	isRestarting := leader.Status.State == cluster.StateStarting || leader.Status.State == cluster.StateStopping
	switch noDCS := cmp.Or(whyDemoted, "failover is impossible without a working DCS"); {
	case keepsLease && (leader.isRunning() || isRestarting):
		return s.underCurrentLeader(f, leader)
	case len(s.survivors) == 0:
		return noLeader(problemcode.FailoverImpossible, "no other member is reachable")
	case s.isDCSDown():
		return noLeader(problemcode.DCSUnreachable, s.whyNoMajority(), noDCS)
	case !slices.ContainsFunc(s.survivors, s.canUseDCS):
		return noLeader(problemcode.DCSUnreachable, s.whyCutOffFromDCS(s.survivors[0]), noDCS)
	case keepsLease:
		f.Assumptions = append(f.Assumptions, "PostgreSQL on "+leader.Member+", which is the leader, does not recover")
	}
	all, winner := s.elect()
	switch {
	case s.Config.Pause && (winner < 0 || !all[winner].RunsPrimary()):
		return noLeader(problemcode.ClusterPaused, "the cluster is paused, so no member is promoted")
	case winner >= 0:
		return s.afterFailover(f, all[winner], all)
	}
	reason, why := problemcode.FailoverImpossible, []string{}
	for _, c := range all {
		why = append(why, c.Member+": "+c.Why)
	}
	if s.Config.SynchronousMode != "" && !slices.ContainsFunc(all, func(c candidate) bool { return s.Sync.Names(c.Member) }) {
		reason = problemcode.NoSyncStandby
	}
	return noLeader(reason, why...)
}

// underCurrentLeader completes the forecast for a cluster whose leader keeps its lease.
func (s *scenario) underCurrentLeader(f health.Forecast, leader member) health.Forecast {
	f.Leader = leader.Member
	if leader.agent.Ineligible != "" {
		f.Assumptions = append(f.Assumptions, leader.Member+" does not hand over, although it should not be the leader ("+
			leader.agent.Ineligible+")")
	}
	switch stall := s.predictCommitStall(leader); {
	case stall.blockedReason != "":
		f.Reason, f.Why = problemcode.CommitsBlocked, stall.blockedReason
	case leader.isRunning():
		f.Writes, f.Interrupted = true, stall.temporary
	default:
		f.Reason, f.Interrupted = problemcode.LeaderNotWritable, true
		f.Why = "its PostgreSQL is stopping, and writes resume when it has restarted or another member has taken over"
		if leader.Status.State == cluster.StateStarting {
			f.Why = "its PostgreSQL is starting, and writes resume when it has started"
		}
	}
	return f
}

// afterFailover completes the forecast for a cluster that promotes next. It describes the worst case among the members that
// may win instead.
func (s *scenario) afterFailover(f health.Forecast, next candidate, all []candidate) health.Forecast {
	f.Leader, f.Loses = next.Member, s.failoverMayLoseCommits()
	f.Assumptions = append(f.Assumptions, s.assumptionsAboutPromotion(next.member)...)
	leader, _ := s.status(s.Leader.Name)
	end := max(s.Status.Optime, leader.PolicyPeer(cluster.Member{}).End.LSN)
	worst := s.predictCommitStall(next.member)
	for _, c := range all {
		if c.Member != next.Member {
			if !c.Eligible || !s.mayOvertake(c.member, next.member) {
				continue
			}
			f.OtherCandidates = append(f.OtherCandidates, c.Member)
		}
		f.Lacks = max(f.Lacks, int64(end)-int64(c.End.LSN))
		f.ReplayBacklog = max(f.ReplayBacklog, replayBacklog(c.PollResult))
		f.UnreadySlots = append(f.UnreadySlots, c.UnreadyLogicalSlots(s.Cluster)...)
		f.BlockedSlots = append(f.BlockedSlots, s.slotsBlockedBy(c.member)...)
		if stall := s.predictCommitStall(c.member); stall.isWorseThan(worst) {
			worst = stall
		}
	}
	f.UnreadySlots = slices.Compact(slices.Sorted(slices.Values(f.UnreadySlots)))
	f.BlockedSlots = slices.Compact(slices.Sorted(slices.Values(f.BlockedSlots)))
	f.Unreplicated, f.HeldStandbys = worst.unreplicated, worst.heldStandbys
	if f.Why = worst.blockedReason; f.Why != "" {
		f.Reason = problemcode.CommitsBlocked
		return f
	}
	f.Writes, f.Interrupted = true, true
	return f
}

// mayOvertake reports whether an eligible member may win instead of next. Under a write load, the positions of streaming standbys
// were observed at different times and keep advancing. A standby with the same WAL can also finish its replay first, and a delay
// or pause of next's replay creates a backlog with the next commit. A tie with a Patroni member is a race.
func (s *scenario) mayOvertake(m, next member) bool {
	isUnderLoad := slices.ContainsFunc(s.survivors, func(o member) bool { return o.agent.ReceiveRate > 0 })
	mayReplayFirst := m.peer.End == next.peer.End && replayBacklog(next.PollResult) > 0
	mayReceiveMore := isUnderLoad && m.peer.Streaming
	races := m.peer.End == next.peer.End && m.peer.Patroni
	return mayReceiveMore || mayReplayFirst || races || policy.IsReplayDelayedOrPaused(next.key)
}

// assumptionsAboutFailures names the members that count as failed although they may be running.
func (s *scenario) assumptionsAboutFailures() (all []string) {
	for _, a := range s.statuses {
		switch _, hasKey := s.Member(a.Member); {
		case slices.Contains(s.lost, a.Member):
		case !hasKey && acceptsWrites(a): // In failsafe mode, a leader outlives its keys.
			all = append(all, a.Member+", which accepts writes but has no key in the DCS, stops")
		case hasKey && a.Err != nil: // A firewall may block only its REST API.
			all = append(all, a.Member+", which does not respond but has a key in the DCS, is down")
		}
	}
	return all
}

// assumptionsAboutPromotion returns what the members' reports leave in doubt about the promotion of next.
func (s *scenario) assumptionsAboutPromotion(next member) (all []string) {
	if s.whyTooFewVotes(next, false) != "" { // It relies on an early failover.
		for _, name := range s.unreachableStandbys() {
			all = append(all, "the member key of "+name+" expires before that of "+s.Leader.Name)
		}
	}
	// In an election that has begun, a member can know of obstacles that no observer sees.
	if reason := policy.Reason(next.agent.Reason); reason == policy.ReasonNotEligible || reason == policy.ReasonWaitMembers {
		all = append(all, "the obstacle that "+next.Member+" reports passes ("+next.agent.Detail+")")
	}
	if api.FindProblem(problemcode.DiskFull, next.PollResult).Code != "" {
		all = append(all, "the nearly full disk of "+next.Member+" has room for the promotion")
	}
	if next.Probes.HasFailed(feature.ProbeLockFile, "") {
		all = append(all, "PostgreSQL on "+next.Member+", which lacks its postmaster.pid, is restarted")
	}
	return all
}

// minReplayBacklog is the smallest backlog that is reported, in bytes. Replaying less takes about 0.1 s at most.
const minReplayBacklog = 16 << 20

// replayBacklog returns the bytes of WAL that a standby has received but not replayed. It returns 0 if that is unknown
// or less than minReplayBacklog.
func replayBacklog(a api.PollResult) int64 {
	s := a.Status
	known := a.Err == nil && s.InRecovery && s.Replayed != 0
	if !known || s.Received < s.Replayed+minReplayBacklog {
		return 0
	}
	return int64(s.Received - s.Replayed)
}

// acceptsWrites reports whether a member says that it accepts writes.
func acceptsWrites(a api.PollResult) bool {
	if own := a.Status.Pgregent; a.Err == nil && own != nil && own.Writable {
		return true // This holds even if the agent cannot log in and knows no position.
	}
	return a.Err == nil && !a.Status.InRecovery && a.Status.HasPosition
}
