package ops

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/operation"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// evaluateCandidates runs policy.EvaluateCandidates outside the HA loop: which of the polled members could replace
// the leader if f were due now. If statuses lacks the leader's status, it trusts each member's claim to be streaming.
func evaluateCandidates(c cluster.Cluster, f cluster.Failover, statuses []api.PollResult) []policy.Candidate {
	f.ScheduledAt = time.Time{}
	c.Failover = f
	v := policy.View{Cluster: c, Self: policy.Self{Name: c.Leader.Name}}
	if c.Leader.Name != "" {
		v.Server = policy.Server{Process: policy.ProcessRunning, Role: policy.RolePrimary}
	}
	leader, responds := StatusOf(c.Leader.Name, statuses)
	if responds {
		v.Server.Branch.End = leader.PolicyPeer(cluster.Member{}).End
	}
	for _, a := range statuses {
		m, isMember := c.Member(a.Member)
		if !isMember || a.Member == c.Leader.Name {
			continue
		}
		p := a.PolicyPeer(m)
		if p.History.Tip < p.End.Timeline { // A crashed standby's history can lack its last timeline, which would look diverged.
			p.History = wal.History{}
		}
		p.Connected = a.Status.ReplicationState == cluster.ReplicationStreaming
		if responds {
			p.Connected = slices.Contains(leader.Status.Streams, a.Member)
		}
		v.Peers = append(v.Peers, p)
	}
	return policy.EvaluateCandidates(v, policy.Config{Dynamic: c.Config.Dynamic})
}

// StatusOf returns the status of a member, and reports whether it has responded.
func StatusOf(member string, statuses []api.PollResult) (api.PollResult, bool) {
	if i := slices.IndexFunc(statuses, func(r api.PollResult) bool { return r.Member == member }); i >= 0 {
		return statuses[i], statuses[i].Err == nil
	}
	return api.PollResult{}, false
}

func isRequested(f cluster.Failover, p policy.Candidate) bool {
	return (f.Candidate == "" || p.Name == f.Candidate) && (f.Site == "" || p.Site == f.Site)
}

// selectCandidate returns the verdict on each candidate, and the name of the selected one. Among the eligible members it
// prefers one without findings, and then one whose promotion is not known to fail. isHandover tells whether a running
// leader would shut down for the candidate, and so send its remaining WAL only to the standbys that are connected.
func (f Findings) selectCandidate(request cluster.Failover, all []policy.Candidate, isHandover bool) (verdicts []operation.Candidate, selected string) {
	isReady := func(p policy.Candidate) bool { return p.Eligible && (p.Connected || !isHandover) }
	rank := func(p policy.Candidate) int {
		switch obstacles, _ := f.Assess(Interruption{Promoted: p.Name}); {
		case !isReady(p):
			return 3
		case len(obstacles) > 0:
			return 2
		}
		return min(len(f.about(p.Name)), 1)
	}
	all = slices.SortedStableFunc(slices.Values(all), func(a, b policy.Candidate) int { return cmp.Compare(rank(a), rank(b)) })
	for _, p := range all {
		v := operation.Candidate{Name: p.Name, Reason: p.Why, Priority: p.Tags.FailoverPriority(), Received: p.End.LSN}
		switch {
		case !isRequested(request, p):
			v.Verdict, v.Reason = cluster.CandidateNotRequested, "the request is for "+request.DescribeTarget()
		case !isReady(p):
			v.Verdict = cluster.CandidateIneligible
		case selected == "":
			v.Verdict, v.Reason, selected = cluster.CandidateSelected, "", p.Name
		case rank(p) > 0:
			v.Verdict, v.Reason = cluster.CandidateEligible, f.about(p.Name)[0].Cause
		default:
			v.Verdict = cluster.CandidateEligible
		}
		verdicts = append(verdicts, v)
	}
	return verdicts, selected
}

// handover returns the interruption of a request that the leader of c carries out for the candidate.
func handover(c cluster.Cluster, f cluster.Failover, candidate string) Interruption {
	i := Interruption{Stopped: []string{c.Leader.Name}, Demoted: c.Leader.Name, Accept: slices.Clone(f.Accept)}
	// A failover does not ask how well its candidate serves, and a scheduled switchover asks when it is due.
	if f.Leader != "" && !f.ScheduledAt.After(time.Now()) {
		i.Promoted = candidate
	}
	if f.AcceptDataLoss {
		i.Accept = append(i.Accept, string(problemcode.UnloggedTables))
	}
	for _, code := range promotionFailures {
		if f.AllowDegraded {
			i.Accept = append(i.Accept, string(code))
		}
	}
	return i
}

// isWorseThanLeader reports whether a member has a finding that the leader does not have.
func (f Findings) isWorseThanLeader(c cluster.Cluster, member string) bool {
	leaders := f.about(c.Leader.Name)
	return slices.ContainsFunc(f.about(member), func(p problem.Problem) bool { return problem.Find(leaders, p.Code).Code == "" })
}

// ReviewSwitchover consults the findings when the leader begins the switchover that c requests, whoever has stored it and
// however long ago. It returns the candidate to use in place of the proposed one, or the refusal.
func ReviewSwitchover(ctx context.Context, m Member, c cluster.Cluster, proposed string) (candidate string, err error) {
	findings := examineUnlessKept(ctx, m, c, c.Members)
	if len(findings.about(proposed)) > 0 {
		_, candidate = findings.selectCandidate(c.Failover, evaluateCandidates(c, c.Failover, m.PollMembers(ctx, c.Members)), true)
	}
	candidate = cmp.Or(candidate, proposed)
	request := c.Failover
	request.ScheduledAt = time.Time{}
	obstacles, _ := findings.Assess(handover(c, request, candidate))
	if c.RollingRestart.Step.Method == cluster.RestartBySwitchover && findings.isWorseThanLeader(c, candidate) {
		obstacles = findings.about(candidate) // The rolling restart has a safe alternative, which is a restart in place.
	}
	return candidate, Refuse(string(Switchover), obstacles)
}
