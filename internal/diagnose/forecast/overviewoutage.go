package forecast

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/diagnose/overview"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// unreachableLeader describes what member by knows when it reaches neither the leader nor the DCS. ok reports whether
// that is enough to presume that no member accepts writes.
func (s *clusterView) unreachableLeader(by string, now time.Time) (u incident.UnreachableLeader, ok bool) {
	leader := s.Leader.Name
	if err := s.statusOf(leader).Err; !s.dcsDown || leader == "" || err == nil || unreachableState(err) != stateUnreachable {
		return u, false
	}
	if s.Config.StandbyCluster { // The remote cluster accepts the writes, as before.
		return u, false
	}
	u = incident.UnreachableLeader{By: by, Leader: leader, LastSeen: s.lastContactWith(leader)}
	streams := false // a member still streams, or has not noticed the failure yet
	for _, a := range s.statuses {
		switch {
		case a.Err != nil && a.Member != leader:
			u.Unreachable = append(u.Unreachable, a.Member)
		case a.Err != nil:
		case acceptsWrites(a):
			return u, false
		case a.Status.ReplicationState == cluster.ReplicationStreaming:
			streams = true
		}
		if p := a.Status.Pgregent; a.Err == nil && a.Member == by && p != nil {
			u.Store = now.Add(-time.Duration(p.DCSAge * float64(time.Second)))
		}
	}
	if u.LastSeen.IsZero() { // No contact since this agent started. Use the last DCS read.
		u.LastSeen = u.Store
	}
	m, _ := s.Member(leader)
	ends := !s.Config.Pause && m.Pgregent != ""
	if ends {
		u.Lease = u.LastSeen.Add(s.Config.TTL)
	}
	// A leader in failsafe mode keeps requesting grants, which counts as contact.
	if streams {
		return u, ends && !now.Before(u.Lease)
	}
	return u, now.Sub(u.LastSeen) > s.Config.LoopWait+api.PeerTimeout
}

// acceptsWrites reports whether a member says that it accepts writes.
func acceptsWrites(a api.PollResult) bool {
	if own := a.Status.Pgregent; a.Err == nil && own != nil && own.Writable {
		return true // This holds even if the agent cannot log in and knows no position.
	}
	return a.Err == nil && !a.Status.InRecovery && a.Status.HasPosition
}

// correctForDCSOutage corrects an overview that is based on outdated DCS content, if the reporting member knows that no
// member, or another one, accepts writes.
func (s *clusterView) correctForDCSOutage(o *overview.Overview) {
	if other := slices.IndexFunc(s.statuses, acceptsWrites); s.dcsDown && other >= 0 && !o.AcceptsWrites {
		s.showNewLeader(o, s.statuses[other].Member)
		return
	}
	u, ok := s.unreachableLeader(o.By, o.At)
	if !ok {
		return
	}
	o.Leaderships, o.Outages = u.AddPresumedOutage(o.Leaderships, o.Outages, o.At)
	o.Outages = append(s.withAdvice(o.Outages[:1]), o.Outages[1:]...)
	o.Leader, o.Since, o.Why = "", time.Time{}, ""
	o.Commits = "none, because " + o.By + " cannot reach a leader"
	o.FailoverForecast = msgNoFailoverWithoutDCS
	o.Summary = fmt.Sprintf("No member is known to accept writes: %s has been unable to reach the DCS or the last "+
		"leader, %s, since about %s",
		o.By, u.Leader, o.Outages[0].Began.Format("15:04:05 MST"))
}

// showNewLeader shows a leader other than the last one in the DCS. No forecast is possible then.
func (s *clusterView) showNewLeader(o *overview.Overview, leader string) {
	unknown := "unknown, because " + o.By + " cannot reach the DCS"
	o.Leader, o.AcceptsWrites, o.Healthy = leader, true, false
	o.Since, o.Why = History{Leaderships: o.Leaderships, Outages: o.Outages}.LeaderSince(leader)
	o.Commits, o.FailoverForecast = unknown, unknown
	o.Summary = fmt.Sprintf("%s reports that it is the leader and accepts writes; %s cannot confirm this because it "+
		"cannot reach the DCS",
		leader, o.By)
	for i := range o.Members {
		m := &o.Members[i]
		m.Role = map[bool]string{true: "leader", false: cluster.RoleReplica}[m.Name == leader]
		m.Next, m.IfLost, m.Eligible, m.Lag = "", "", false, nil
	}
}
