package rest

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
)

// Promotable evaluates policy.Promotable outside the HA loop: which of the polled members could replace the leader if f
// were written to the DCS now. If answers lacks the leader's status, it trusts each member's claim to be streaming.
func Promotable(c cluster.Cluster, f cluster.Failover, answers []PollResult) []policy.Candidate {
	c.Failover = f
	v := policy.View{Cluster: c, Self: policy.Self{Name: c.Leader.Name}}
	if c.Leader.Name != "" {
		v.Server = policy.Server{Process: policy.ProcessRunning, Role: policy.RolePrimary}
	}
	leader := slices.IndexFunc(answers, func(a PollResult) bool { return a.Member == c.Leader.Name && a.Err == nil })
	if leader >= 0 {
		v.Server.Branch.End = answers[leader].Peer(cluster.Member{}).End
	}
	for _, a := range answers {
		if a.Member == c.Leader.Name {
			continue
		}
		m, _ := c.Member(a.Member)
		p := a.Peer(m)
		p.Connected = a.Status.ReplicationState == cluster.ReplicationStreaming
		if leader >= 0 {
			p.Connected = slices.Contains(answers[leader].Status.Streams, a.Member)
		}
		v.Peers = append(v.Peers, p)
	}
	return policy.Promotable(v, policy.Config{Dynamic: c.Config.Dynamic})
}

// Peer converts a fresh status response to the policy's view of the member. The caller must set Age and Connected.
func (a PollResult) Peer(m cluster.Member) policy.Peer {
	p := policy.Peer{Name: a.Member, Polled: true, Tags: m.Tags, Patroni: m.Pgregent == "", VoterStateLost: m.NoVote}
	if a.Err != nil {
		p.Detail = a.Err.Error()
		return p
	}
	s := a.Status
	if s.Pgregent != nil && s.Pgregent.Reason == ReasonStarting {
		p.Detail = "it has just started and has not inspected its data directory yet" // which does not mean that it has no data
		return p
	}
	p.Reachable, p.InRecovery, p.Running = true, s.InRecovery, s.HasPosition
	p.End.Timeline, p.End.LSN = s.Timeline, max(s.Received, s.Replayed)
	if !s.InRecovery {
		p.End.LSN = max(p.End.LSN, s.Location)
	}
	if s.Tags != nil {
		p.Tags = s.Tags
	}
	g := s.Pgregent
	p.Patroni = g == nil
	if g == nil {
		p.Replayed = s.Replayed
		if p.Ineligible = s.WatchdogFailed; p.Ineligible {
			p.Detail = "its watchdog failed"
		}
		return p
	}
	// A pgregent member also sets watchdog_failed, for the benefit of Patroni members, while it is only temporarily
	// ineligible. Use its own field instead.
	if g.Ineligible != "" {
		p.Ineligible, p.Detail = true, g.Ineligible
	}
	p.Promotions, p.History, p.StoreAge = g.Promotions, g.WALHistory(), time.Hour
	if g.StoreAge >= 0 {
		p.StoreAge = time.Duration(g.StoreAge * float64(time.Second))
	}
	p.EndAge, p.ReplayingLocalWAL = time.Duration(g.EndAge*float64(time.Second)), g.Reading
	p.LeaderUnreachable = g.MissesLeader
	p.Replayed = g.Replayed
	p.RolledBack = g.RolledBack
	p.HoldsLease = g.LeaseLeft > 0
	if g.End.LSN > p.End.LSN {
		p.End = g.End
	}
	return p
}
