package forecast

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// candidate is a surviving member's eligibility as leader, as a member that does not compete would judge it.
// requiredFixes lists the changes that would make it eligible.
type candidate struct {
	policy.Candidate
	requiredFixes []string
}

// evaluateCandidates evaluates all remaining members at the time at which the simulation ended.
func (w *simulation) evaluateCandidates() map[string]candidate {
	all := map[string]candidate{}
	for _, s := range w.survivors {
		v := w.viewAsNonCandidate(s)
		p := candidate{Candidate: evaluateCandidate(v, w.policyConfig, s.Member)}
		if !p.Eligible && !s.isRejoining() {
			p.requiredFixes = w.minimalEligibilityFixes(v, s)
		}
		if s.dcsFailureReason != "" {
			p = candidate{Candidate: policy.Candidate{Peer: p.Peer, Why: s.dcsFailureReason}}
		}
		all[s.Member] = p
	}
	return all
}

// alternativeSuccessors returns the eligible streaming standbys other than next, if WAL is being written. Their
// positions were observed at different times and keep advancing, so any of them may win the election. So may a standby
// with the same WAL as next while next has a replay backlog, because it can finish its replay first. A delay or pause
// of next's replay creates such a backlog with the next commit.
func (w *simulation) alternativeSuccessors(next *simMember) (others []*simMember) {
	receivesWAL := func(s *simMember) bool { return s.Status.Pgregent != nil && s.Status.Pgregent.ReceiveRate > 0 }
	underLoad := slices.ContainsFunc(w.survivors, receivesWAL)
	for _, s := range w.survivors {
		if s == next || s.dcsFailureReason != "" {
			continue
		}
		mayReceiveMore := underLoad && s.Status.ReplicationState == cluster.ReplicationStreaming
		mayReplayFirst := s.peer.End == next.peer.End && replayBacklog(next.PollResult) > 0
		competes := mayReceiveMore || mayReplayFirst || w.isReplayDelayedOrPaused(next.Member)
		if competes && evaluateCandidate(w.viewAsNonCandidate(s), w.policyConfig, s.Member).Eligible {
			others = append(others, s)
		}
	}
	return others
}

// isRejoining reports whether the member's agent is preparing its data directory to run as a replica.
func (s *simMember) isRejoining() bool {
	own := s.Status.Pgregent
	return own != nil && slices.Contains([]policy.TaskKind{policy.TaskFindWALEnd, policy.TaskRewind, policy.TaskClone},
		policy.TaskKind(own.Task))
}

// viewAsNonCandidate returns the policy's view from member s, changed so that s appears among the peers and the viewer is no
// candidate.
func (w *simulation) viewAsNonCandidate(s *simMember) policy.View {
	v := w.memberView(s, w.endedAt)
	v.Self, v.Server, v.Peers = policy.Self{}, policy.Server{SystemID: v.Server.SystemID}, append(slices.Clone(v.Peers), s.peer)
	return v
}

func evaluateCandidate(v policy.View, c policy.Config, name string) policy.Candidate {
	all := policy.EvaluateCandidates(v, c)
	return all[slices.IndexFunc(all, func(c policy.Candidate) bool { return c.Name == name })]
}

// eligibilityFix is a hypothetical fix for one reason why a member is ineligible.
type eligibilityFix struct {
	instruction string // an instruction for the operator
	apply       func(*policy.View, *policy.Peer)
}

// possibleEligibilityFixes returns the fixes that an operator can make, least invasive first. Reinitialization is not among
// them: a member whose WAL has diverged rewinds or clones by itself, and reports a problem if it cannot.
func (w *simulation) possibleEligibilityFixes(s *simMember) []eligibilityFix {
	name, end, voter := s.Member, w.mostAdvancedWALEnd(s.Member), "make it a synchronous standby (raise synchronous_node_count)"
	if s.peer.Tags.NoSync() {
		voter = "make it a synchronous standby (remove its nosync tag)"
	}
	changes := []eligibilityFix{
		{"remove its nofailover tag", func(_ *policy.View, p *policy.Peer) {
			tags := cluster.Tags{}
			maps.Copy(tags, p.Tags)
			tags["nofailover"], p.Tags = false, tags
		}},
		{"resolve that problem", func(_ *policy.View, p *policy.Peer) { p.Ineligible, p.Detail = false, "" }},
		{"start its PostgreSQL", func(_ *policy.View, p *policy.Peer) { p.Running, p.InRecovery = true, true }},
		{"restore its connection to the DCS", func(_ *policy.View, p *policy.Peer) { p.StoreAge = 0 }},
	}
	if w.beforeFailure.Leader.Name == "" { // The other fixes require a leader.
		return changes
	}
	return append(changes, []eligibilityFix{
		{"wait for the leader to add it to the failsafe member list", func(v *policy.View,
			_ *policy.Peer) {
			if f := &v.Failsafe; len(f.Voters) > 0 && !slices.Contains(f.Voters, name) {
				f.Voters = append(slices.Clone(f.Voters), name)
			}
		}},
		{"wait for it to catch up with the leader", func(_ *policy.View, p *policy.Peer) {
			if p.End.LSN > 0 && p.End.Timeline <= end.Timeline {
				p.End.LSN = max(p.End.LSN, end.LSN)
			}
		}},
		{voter, func(v *policy.View, _ *policy.Peer) {
			v.Cluster.Sync.Standbys = append(slices.Clone(v.Cluster.Sync.Standbys), name)
		}},
	}...)
}

// mostAdvancedWALEnd returns the end of the WAL of the failed leader, or else of the most advanced member other than name.
func (w *simulation) mostAdvancedWALEnd(name string) (best wal.Position) {
	for _, a := range w.statuses {
		p := a.PolicyPeer(cluster.Member{})
		if a.Err == nil && a.Member != name && (a.Member == w.beforeFailure.Leader.Name || best.Compare(p.End) < 0) {
			best = p.End
			if a.Member == w.beforeFailure.Leader.Name {
				break
			}
		}
	}
	return best
}

// minimalEligibilityFixes returns a minimal set of changes that make a member eligible, or nil if there is none.
func (w *simulation) minimalEligibilityFixes(v policy.View, s *simMember) (texts []string) {
	left := w.possibleEligibilityFixes(s)
	sufficient := func(subset []eligibilityFix) bool {
		with, peer := v, s.peer
		for _, c := range subset {
			c.apply(&with, &peer)
		}
		with.Peers = slices.Clone(v.Peers)
		with.Peers[len(with.Peers)-1] = peer
		return evaluateCandidate(with, w.policyConfig, s.Member).Eligible
	}
	if !sufficient(left) {
		return nil
	}
	for i := len(left) - 1; i >= 0; i-- { // Try to drop the most invasive first.
		if fewer := slices.Delete(slices.Clone(left), i, i+1); sufficient(fewer) {
			left = fewer
		}
	}
	for _, c := range left {
		texts = append(texts, c.instruction)
	}
	return texts
}

// describeCandidate describes whether a member could take over if the leader failed now.
func (s *clusterView) describeCandidate(name string) (text string, eligible bool) {
	p, ok := s.candidates[name]
	others := s.leaderLossForecast.OtherCandidates
	switch {
	case s.successor != nil && s.successor.Member == name:
		text = "would be promoted if the leader failed now"
		if len(others) > 0 {
			text += ", unless " + strings.Join(others, " or ") + " has more WAL"
		}
		return text, true
	case slices.Contains(others, name):
		return "is eligible, and may be promoted instead of " + s.successor.Member + " if it has more WAL", true
	case !ok:
		return "cannot be promoted: it is unreachable", false
	case !p.Eligible:
		text = map[bool]string{true: "cannot be promoted yet: ", false: "cannot be promoted: "}[p.Transient] + p.Why
		if len(p.requiredFixes) > 0 {
			text += "; to fix: " + strings.Join(p.requiredFixes, ", and ")
		}
		return text, false
	case s.successor == nil:
		return "is eligible, but failover is blocked: " + s.leaderLossForecast.Why, false
	case p.Why != "":
		return fmt.Sprintf("is eligible, but %s is preferred: %s", s.successor.Member, p.Why), true
	}
	return fmt.Sprintf("is eligible, but %s is preferred", s.successor.Member), true
}
