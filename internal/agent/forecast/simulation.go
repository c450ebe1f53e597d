package forecast

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/agent/leaseholder"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/policy"
)

// simulation models a cluster from the moment at which some members fail.
type simulation struct {
	now          cluster.Cluster // the DCS content until the failed members' sessions expire
	afterFailure cluster.Cluster // the DCS content afterwards
	snap         dcs.Snapshot    // afterFailure as a snapshot
	policyConfig policy.Config
	polled       []api.PollResult
	lost         []string
	request      cluster.Failover
	remaining    []*simMember
	voters       []string      // additional members that only vote
	dcsDown      bool          // the DCS has failed too
	at           time.Duration // when a leader was found, or when the simulation ended

	// dcsFailure explains why dcsDown is set although the DCS was not named as failed. See recordDCSFailures.
	dcsFailure string
}

// simMember is a remaining member, with its own view of the lease.
type simMember struct {
	api.PollResult
	peer          policy.Peer // as the other members see it
	lease         *lease.Lease
	session       string
	decision      policy.Decision // its latest decision
	earlyFailover bool            // it need not wait for the failed leader's lease to expire

	dcsFailure string // why it can neither renew nor acquire the lease; empty: it can
}

func newSimulation(snap dcs.Snapshot, statuses []api.PollResult, lost []string) *simulation {
	w := &simulation{now: dcsstate.Decode(snap), polled: statuses, lost: lost}
	w.policyConfig.Dynamic = w.now.Config.Dynamic
	_, member := w.now.Member(LostDCS)
	w.dcsDown = slices.Contains(lost, LostDCS) && !member
	for _, a := range statuses {
		if m, ok := w.now.Member(a.Member); ok && a.Err == nil && !slices.Contains(lost, a.Member) {
			w.remaining = append(w.remaining, w.newMember(a, m, snap))
		}
	}
	isPresent := func(name string) bool {
		return slices.ContainsFunc(w.remaining, func(s *simMember) bool { return s.Member == name })
	}
	w.snap.Items = slices.DeleteFunc(slices.Clone(snap.Items), func(i dcs.Item) bool {
		name, member := strings.CutPrefix(i.Key, cluster.MembersPrefix)
		return member && !isPresent(name) || i.Key == cluster.KeyLeader && !isPresent(string(i.Value))
	})
	w.afterFailure = dcsstate.Decode(w.snap)
	slices.SortFunc(w.remaining, func(a, b *simMember) int { // Patroni members wait slightly longer.
		return cmp.Or(falseFirst(a.peer.Patroni, b.peer.Patroni), strings.Compare(a.Member, b.Member))
	})
	w.recordDCSFailures()
	return w
}

// newMember returns a member's state at the moment of the failure, which is time 0. The leader's epoch is open.
func (w *simulation) newMember(a api.PollResult, m cluster.Member, snap dcs.Snapshot) *simMember {
	s := &simMember{PollResult: a, peer: a.Peer(m)}
	s.peer.EndAge, s.peer.StoreAge = 0, 0
	it, _ := snap.Item(lease.KeyLease)
	r, err := lease.ParseRecord(it.Value)
	id := lease.Identity{Name: a.Member}
	// A holder that has lost the leader key counts as an ordinary candidate. If it could release the lease, it would have
	// done so already; usually it has rebooted and has another nonce.
	if err == nil && r.Holder == a.Member && w.now.Leader.Name == a.Member {
		id.Nonce, s.session = r.Nonce, r.Session
	}
	s.lease = lease.NewLease(id)
	s.lease.SetConfiguredTTL(w.policyConfig.Dynamic.TTL)
	s.lease.SetFailsafe(w.policyConfig.Dynamic.FailsafeMode, 0)
	s.lease.SetListCopy(slices.Collect(maps.Keys(w.now.Failsafe.Members)))
	if id.Nonce != "" && r.State == lease.Held {
		s.lease.Resume(r.Epoch, true, lease.Validity(time.Duration(r.TTL)))
	}
	s.lease.Observe(snap, 0)
	return s
}

// run advances time in steps and runs the policy for every remaining member, until one is the leader or none can become
// it. It returns that member and the time.
func (w *simulation) run() (next *simMember, at time.Duration) {
	d := w.policyConfig.Dynamic
	if w.dcsDown {
		return w.leaderWithoutDCS(), 0
	}
	// This exceeds the longest time that a member defers to another.
	end := 2*(d.TTL+d.RetryTimeout+d.LoopWait) + 15*time.Second
	var longestGrant time.Duration
	for _, s := range w.remaining {
		longestGrant = max(longestGrant, s.grantRemaining(0))
	}
	end += longestGrant * 101 / 100 // The steps below grow with end.
	for ; at <= end; at += max(end/500, 50*time.Millisecond) {
		for _, s := range w.remaining {
			if w.becomesLeader(s, at) {
				w.at = at
				return s, at
			}
		}
	}
	w.at = end
	return nil, 0
}

// becomesLeader reports whether a member holds or acquires the lease at the given time.
func (w *simulation) becomesLeader(s *simMember, at time.Duration) bool {
	if s.peer.Patroni && w.now.Leader.Name == s.Member {
		return !w.dcsDown || w.patroniSurvivesOutage()
	}
	if at >= w.policyConfig.Dynamic.TTL {
		s.lease.Observe(w.snap, at)
	}
	v := w.view(s, at)
	s.decision = policy.Decide(v, w.policyConfig)
	gone := func(a policy.Action) bool {
		switch a.(type) {
		case policy.Release, policy.Demote, policy.Fence:
			return true
		}
		return false
	}
	keeps := v.Lease.Open && !slices.ContainsFunc(s.decision.Actions, gone)
	tries := slices.ContainsFunc(s.decision.Actions, func(a policy.Action) bool { _, isAcquire := a.(policy.Acquire); return isAcquire })
	return keeps || tries && s.dcsFailure == ""
}

// view returns a member's view at the given time, assuming that it has just polled all members.
func (w *simulation) view(s *simMember, at time.Duration) policy.View {
	c := w.afterFailure
	if at < w.policyConfig.Dynamic.TTL {
		c = w.now
	}
	c.Failover, c.Config.Dynamic = w.request, w.policyConfig.Dynamic
	s.lease.AllowAcquirePaused(w.request.Candidate == s.Member)
	v := policy.View{Now: at, Store: policy.Store{Known: true}, Cluster: c, Failsafe: w.votes(s, at),
		Lease: leaseholder.PolicyView(s.lease, s.session, at, !c.Initialize.Present), Server: s.server(w.now.Leader.Name),
		Self: policy.Self{Name: s.Member, Session: s.session, Tags: s.peer.Tags,
			FenceHeadStart: lease.FenceHeadStart(w.policyConfig.Dynamic.TTL)}}
	if own := s.Status.Pgregent; own != nil && own.LastResort {
		v.Self.StepDown = own.Ineligible
	} else if s.peer.Ineligible {
		v.Self.Ineligible = s.peer.Detail
	}
	if r, _, ok, _ := s.lease.Record(); ok {
		v.Lease.Metadata, _ = cluster.ParseLeaseMetadata(r.Metadata)
	}
	if v.Lease.Open {
		v.Lease.Remaining, v.Lease.RenewEvery = lease.Validity(v.Lease.TTL), time.Hour
	}
	if w.dcsDown {
		v.Store.Failed, v.Store.SinceRead = true, at
		if !w.hasEnoughGrants(s) {
			v.Lease.Remaining -= at
		}
	}
	for _, m := range c.Known(w.policyConfig.Dynamic.FailsafeMode) {
		p := policy.Peer{Name: m.Name, Tags: m.Tags, Polled: true, Patroni: m.Pgregent == "", VoterStateLost: m.NoVote}
		if i := slices.IndexFunc(w.remaining, func(o *simMember) bool { return o.Member == m.Name }); i >= 0 {
			p = w.remaining[i].peer
			p.Connected = slices.Contains(s.Status.Streams, m.Name)
		}
		if m.Name != s.Member {
			v.Peers = append(v.Peers, p)
		}
	}
	w.revoke(s, &v)
	return v
}

// votes returns a member's failsafe view. If it needs votes, every remaining member that is able to vote does.
func (w *simulation) votes(s *simMember, at time.Duration) policy.Failsafe {
	r, _, _, _ := s.lease.Record()
	f := policy.Failsafe{List: r.Members, VoterStateLost: w.policyConfig.Dynamic.FailsafeMode && s.peer.VoterStateLost}
	if left := s.grantRemaining(at); left > 0 {
		f.GrantedTo = s.failsafe().GrantedTo
		f.GrantRemaining = left
		f.GrantedToPatroni = s.failsafe().GrantedToPatroni
	}
	b, needed := s.lease.Ballot(!w.now.Initialize.Present)
	if !needed {
		return f
	}
	f.Voters, f.Polled, f.SinceVoteRequest = b.Members, true, time.Hour
	for _, m := range b.Members {
		if slices.Contains(w.voters, m) || slices.ContainsFunc(w.remaining, func(o *simMember) bool {
			votes := !o.peer.Patroni && !o.peer.VoterStateLost && o.grantRemaining(at) == 0
			return o.Member == m && votes
		}) {
			s.lease.AddVotes(b.Version, m)
		} else {
			f.Refused = append(f.Refused, policy.Refusal{Member: m, Why: "unable to vote"})
		}
	}
	return f
}

// server returns the policy's view of the member's PostgreSQL, derived from its status.
func (s *simMember) server(leader string) policy.Server {
	p, own := s.peer, s.Status.Pgregent
	v := policy.Server{Data: policy.DataReady, SystemID: s.Status.SystemID,
		Branch: cluster.Branch{History: p.History, End: p.End, Promotions: p.Promotions}}
	v.Replayed = p.Replayed
	// The member has compared itself with its recorded position; p.End may be older than the DCS snapshot.
	v.Rollback.Verified = !p.RolledBack
	v.WasPrimary = !p.InRecovery || own != nil && own.WasPrimary
	switch {
	case s.Status.Role == cluster.RoleUninitialized:
		v.Data = policy.DataEmpty
		fallthrough
	case !s.isRunning() && s.Status.State != cluster.StateStarting:
		v.Process = policy.ProcessNone
	default:
		v.Process, v.Responsive, v.Starting = policy.ProcessRunning, p.Running, !p.Running
		v.StartedAs, v.Role = policy.RoleReplica, policy.RoleReplica
		if !p.InRecovery {
			v.StartedAs, v.Role = policy.RolePrimary, policy.RolePrimary
		}
		if s.Status.ReplicationState == cluster.ReplicationStreaming {
			v.Streaming, v.Upstream = true, cmp.Or(p.Tags.ReplicateFrom(), leader)
		}
	}
	return v
}

// isRunning reports whether the member's PostgreSQL is running. Agents restart a stopped server, so one that is down
// has a fault.
func (s *simMember) isRunning() bool { return s.peer.Running || acceptsWrites(s.PollResult) }

// whyNoLeader explains why the cluster has no leader, using the remaining members' decisions.
func (w *simulation) whyNoLeader(next *simMember) string {
	if next != nil {
		return next.Member + " can acquire the lease, but its PostgreSQL is not running"
	}
	switch {
	case len(w.remaining) == 0:
		return "no other member is reachable"
	case w.dcsFailure != "":
		outage := *w
		outage.dcsFailure = ""
		return w.dcsFailure + "; " + outage.whyNoLeader(nil)
	case w.dcsDown && !w.policyConfig.Dynamic.FailsafeMode &&
		slices.ContainsFunc(w.remaining, func(s *simMember) bool { return s.Member == w.now.Leader.Name }):
		return "failsafe_mode is off, so the leader is demoted when it cannot renew its lease in the DCS"
	case w.dcsDown:
		return w.describeMissingGrants()
	}
	var all []string
	for _, s := range w.remaining {
		all = append(all, s.Member+": "+cmp.Or(s.dcsFailure, s.decision.Obstacle()))
	}
	return strings.Join(all, "; ")
}

// restoreMemberRemedy is the remedy for a failed member.
func restoreMemberRemedy(member string) string { return "bring " + member + " back online" }

// remedies returns the operator actions that would give the cluster a leader. Each one is verified by a simulation.
func (w *simulation) remedies(snap dcs.Snapshot, statuses []api.PollResult) (all []string) {
	try := func(text string, lost []string, change func(*simulation)) {
		other := newSimulationWithDCS(snap, statuses, lost)
		change(other)
		if next, _ := other.run(); next != nil && next.isRunning() {
			all = append(all, text)
		}
	}
	if slices.ContainsFunc(w.remaining, func(s *simMember) bool { return s.dcsFailure != "" }) {
		if next, _ := newSimulation(snap, withoutDCSFailures(statuses), w.lost).run(); next != nil && next.isRunning() {
			all = append(all, dcsRepaired)
		}
	}
	if w.dcsFailure != "" {
		return all
	}
	if w.dcsDown { // Once the leader has stopped, nothing helps without the DCS.
		statuses = withoutDCSFailures(statuses)
		try(dcsRestored, slices.DeleteFunc(slices.Clone(w.lost), func(n string) bool { return n == LostDCS }),
			func(*simulation) {})
		return all
	}
	resumed := func(o *simulation) { o.policyConfig.Dynamic.Pause = false }
	andResume := ""
	if w.policyConfig.Dynamic.Pause { // Nothing is started while the cluster is paused.
		try("resume the cluster (pgregent resume)", w.lost, resumed)
		andResume = " and resume the cluster"
	}
	for _, name := range w.lost {
		try(restoreMemberRemedy(name)+andResume, slices.DeleteFunc(slices.Clone(w.lost), func(n string) bool { return n == name }), resumed)
	}
	item, _ := snap.Item(lease.KeyLease)
	last, _ := lease.ParseRecord(item.Value)
	for _, name := range last.Members { // A member whose key has expired still has a vote.
		if _, known := w.now.Member(name); !known {
			try(restoreMemberRemedy(name)+andResume, w.lost, func(o *simulation) { resumed(o); o.voters = append(o.voters, name) })
		}
	}
	if w.policyConfig.Dynamic.FailsafeMode {
		try("make sure that PostgreSQL is not running on "+last.Holder+", then set failsafe_mode to false",
			w.lost, func(o *simulation) {
				o.policyConfig.Dynamic.FailsafeMode = false
				for _, s := range o.remaining {
					s.lease.SetFailsafe(false, 0)
				}
			})
	}
	for _, s := range w.remaining {
		try("force a failover to "+s.Member+", which discards any WAL that it has not received", w.lost, func(o *simulation) {
			o.request = cluster.Failover{Candidate: s.Member}
		})
	}
	return all
}

// grantRemaining returns how long the member's grant remains outstanding, counted from a time in the forecast.
func (s *simMember) grantRemaining(at time.Duration) time.Duration {
	return max(time.Duration(s.failsafe().GrantLeft*float64(time.Second))-at, 0)
}

// failsafe returns the failsafe state that the member reported, or the zero value.
func (s *simMember) failsafe() api.FailsafeStatus {
	if own := s.Status.Pgregent; own != nil && own.Failsafe != nil {
		return *own.Failsafe
	}
	return api.FailsafeStatus{}
}

// grantsToHolder reports whether a pgregent member would give the current lease holder a grant.
func (s *simMember) grantsToHolder() bool {
	return !s.peer.VoterStateLost && !s.failsafe().RefusesHolder
}

// falseFirst is a comparison function that sorts false before true.
func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
