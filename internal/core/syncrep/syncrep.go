// Package syncrep plans changes to synchronous replication: which standbys must acknowledge a commit, and which members
// may be promoted. It performs no I/O.
//
// The state lives in two places that cannot be updated atomically: PostgreSQL's synchronous_standby_names ([Acks]) and
// the `sync` key in the DCS ([Votes]). The leader may crash between any two steps, so every step preserves the
// invariant that [State.CheckSafe] checks: each set of standbys that can acknowledge a commit intersects each set that
// can elect a new leader.
package syncrep

import (
	"fmt"
	"slices"
)

// Acks represents synchronous_standby_names: Count of Members must acknowledge each commit.
type Acks struct {
	Count   int
	Members Names
}

// Votes represents the `sync` key. When Leader fails, a voter may be promoted if it has at least as much WAL as Quorum
// other voters. If Voters is empty, no standby is known to have every commit.
type Votes struct {
	Leader string
	Quorum int
	Voters Names
}

func (v Votes) equal(o Votes) bool {
	return v.Leader == o.Leader && v.Quorum == o.Quorum && v.Voters.Equal(o.Voters)
}

// State holds the values of synchronous_standby_names and the `sync` key that are in effect.
type State struct {
	Acks  Acks
	Votes Votes
}

// Target holds the configuration and the leader's observations, which together determine the target state.
type Target struct {
	All    bool   // all of Active must acknowledge (synchronous_mode on); otherwise Count of them (quorum)
	Strict bool   // commits block while Active is empty (synchronous_mode_strict)
	Leader string // the current leader
	Count  int    // synchronous_node_count
	Active Names  // streaming standbys that are eligible to be synchronous
	Ready  Names  // standbys that have every commit acknowledged before the current Acks took effect
	// Excluded lists the members whose acknowledgments must not suffice for a commit because of their site. None of
	// them is in Active.
	Excluded Names
}

// StepKind identifies what a Step changes.
type StepKind int

// Kinds of steps.
const (
	StepNone    StepKind = iota
	StepVotes            // write Votes to the `sync` key
	StepAcks             // set synchronous_standby_names to Acks
	StepRefresh          // query PostgreSQL again before planning further
)

// Step is a single change. It takes effect when the DCS has accepted the write, or when PostgreSQL applies the new
// setting to commits. The next step must not start before then.
type Step struct {
	Kind  StepKind
	Acks  Acks
	Votes Votes
}

// CheckSafe returns an error if an acknowledged commit could be lost should leader fail now.
//
// Any Count of Acks.Members can acknowledge a commit, which the leader also has. Any Quorum+1 among the voters and the
// former leader can elect one of themselves. The two sets intersect if their sizes add up to more than the number of
// members.
func (s State) CheckSafe(leader string) error {
	voters, members := s.Votes.Voters.with(s.Votes.Leader), s.Acks.Members.with(leader)
	all := len(voters.with(members...))
	if len(s.Votes.Voters) > 0 && all > s.Votes.Quorum+s.Acks.Count+1 {
		return fmt.Errorf("commits need %d of %v and promotion needs %d of %v, so the two sets may not overlap",
			s.Acks.Count, s.Acks.Members, s.Votes.Quorum+1, voters)
	}
	if !voters.SubsetOf(members) && !members.SubsetOf(voters) {
		return fmt.Errorf("synchronous_standby_names has %v and the sync key has %v; neither is a subset of the other",
			slices.Clone(members), voters)
	}
	return nil
}

// NextStep returns the next step from s toward w. Its kind is StepNone if there is nothing to do, or if more standbys
// must catch up first. Call NextStep again after the step has taken effect or failed.
func NextStep(s State, w Target) Step {
	awaitsVoters := s.Acks.Members.Has(StrictPlaceholder) && len(s.Votes.Voters) > 0
	switch {
	case s.Votes.Leader == "":
		return s.firstVotesStep(w)
	case w.Strict && len(w.Active) == 0, awaitsVoters:
		return s.blockCommitsStep(w.Leader, w.Excluded)
	case w.All:
		return s.nextStepWithoutQuorumCommit(w)
	}
	steps, err := Plan(s, w) // an error concerns only what follows the returned steps
	if len(steps) == 0 && err != nil {
		steps = s.stepsAfterStandbyLoss(w)
	}
	for _, step := range steps {
		if step.Kind == StepVotes {
			step.Votes = s.Votes.withSafeQuorum(step.Votes, w.Ready)
			if step.Votes.equal(s.Votes) {
				continue
			}
		}
		return step
	}
	return Step{}
}

// StrictPlaceholder is Patroni's placeholder name for a standby that never connects. In strict mode it blocks commits until a real
// standby is available.
const StrictPlaceholder = "__patroni_strict_sync_replica_placeholder__"

// firstVotesStep implements NextStep for a cluster that was asynchronous and has no `sync` key yet. A key without voters would
// prevent any failover, so commits are blocked until a standby has the earlier ones, and the first key names it.
//
// Safety: no commit is acknowledged between the two steps. Before the key exists, an election can therefore lose only
// asynchronous commits, and afterwards the voters have all of them.
func (s State) firstVotesStep(w Target) Step {
	switch {
	case len(w.Active) == 0:
	case !s.Acks.Members.Has(StrictPlaceholder):
		return Step{Kind: StepAcks, Acks: Acks{Count: 1, Members: Names{StrictPlaceholder}}}
	case len(w.Ready) == 0:
		return Step{}
	}
	return Step{Kind: StepVotes, Votes: Votes{Leader: w.Leader, Voters: w.Ready}}
}

// blockCommitsStep returns the step that makes commits wait for the voters, or indefinitely if there are none. After a
// leader change, the former leader becomes a voter. Voters that are all excluded are removed, because they would keep
// acknowledging commits.
func (s State) blockCommitsStep(leader string, excluded Names) Step {
	members := s.Votes.Voters.with(s.Votes.Leader).without(Names{leader})
	if s.Votes.Leader != leader && len(s.Votes.Voters) > 0 {
		return Step{Kind: StepVotes, Votes: Votes{Leader: leader, Quorum: s.Votes.Quorum, Voters: members}}
	}
	if len(s.Votes.Voters) > 0 && len(excluded) > 0 && members.SubsetOf(excluded) {
		return Step{Kind: StepVotes, Votes: Votes{Leader: leader}}
	}
	next := Acks{Count: max(len(members)-s.Votes.Quorum, 1), Members: members}.Without(excluded)
	if len(s.Votes.Voters) == 0 {
		next = Acks{Count: 1, Members: Names{StrictPlaceholder}}
	}
	if next.Count == s.Acks.Count && next.Members.Equal(s.Acks.Members) {
		return Step{}
	}
	return Step{Kind: StepAcks, Acks: next}
}

// nextStepWithoutQuorumCommit implements NextStep for the mode in which every synchronous standby acknowledges every
// commit, so that any of them may be promoted. The voters are always a subset of Acks.Members, and the quorum is 0.
func (s State) nextStepWithoutQuorumCommit(w Target) Step {
	keep, all := s.Votes.Voters.intersect(w.Active).without(Names{w.Leader}), s.Acks.Count == len(s.Acks.Members)
	// After a change from quorum commit, the key stays as it is until a standby is known to have every commit. It would
	// otherwise name no standby in the meantime.
	narrowed := State{Acks: Acks{Count: len(keep), Members: keep}, Votes: s.Votes}
	leavesQuorum := s.Votes.Quorum != 0 && s.Votes.Leader == w.Leader && len(keep) > 0
	switch {
	case !leavesQuorum:
	case !all && narrowed.CheckSafe(w.Leader) == nil:
		return Step{Kind: StepAcks, Acks: narrowed.Acks}
	case all && keep.SubsetOf(s.Acks.Members) && len(keep.intersect(w.Ready)) == 0:
		return Step{}
	}
	if s.Votes.Leader != w.Leader || s.Votes.Quorum != 0 || !keep.Equal(s.Votes.Voters) {
		if !all || !keep.SubsetOf(s.Acks.Members) {
			keep = nil
		}
		if s.Votes.Quorum != 0 {
			keep = keep.intersect(w.Ready)
		}
		return Step{Kind: StepVotes, Votes: Votes{Leader: w.Leader, Voters: keep}}
	}
	if !all || !s.Acks.Members.Equal(w.Active) {
		return Step{Kind: StepAcks, Acks: Acks{Count: len(w.Active), Members: w.Active}}
	}
	if voters := keep.with(w.Active.intersect(w.Ready)...); !voters.Equal(keep) {
		return Step{Kind: StepVotes, Votes: Votes{Leader: w.Leader, Voters: voters}}
	}
	return Step{}
}

// withSafeQuorum returns next with a quorum large enough to include a member that has every commit. The current quorum
// suffices for a subset of the current voters. Otherwise an election must involve more voters than are not ready.
func (v Votes) withSafeQuorum(next Votes, ready Names) Votes {
	if next.Quorum < v.Quorum || !next.Voters.SubsetOf(v.Voters.with(v.Leader)) || len(v.Voters) == 0 {
		next.Quorum = max(next.Quorum, len(next.Voters.without(ready)))
	}
	next.Quorum = min(next.Quorum, len(next.Voters)) // a quorum cannot exceed the number of voters
	return next
}

// stepsAfterStandbyLoss handles states for which Plan has no step because standbys were lost in the middle of a change. The
// active members of Acks become the voters, with a quorum that includes one that has every commit.
func (s State) stepsAfterStandbyLoss(w Target) []Step {
	connected := s.Acks.Members.intersect(w.Active)
	next := s
	next.Votes = Votes{Leader: w.Leader, Voters: connected,
		Quorum: len(s.Acks.Members) - s.Acks.Count}
	if next.CheckSafe(w.Leader) != nil {
		return nil
	}
	return []Step{{Kind: StepVotes, Votes: next.Votes}}
}

// apply returns the state after step has taken effect.
func (s State) apply(step Step) State {
	switch step.Kind {
	case StepVotes:
		s.Votes = step.Votes
	case StepAcks:
		s.Acks = step.Acks
	}
	return s
}

// ConvergedState returns the state that repeated calls to NextStep converge to if w does not change.
func (s State) ConvergedState(w Target) State {
	for range 20 { // longer than any plan
		step := NextStep(s, w)
		if step.Kind == StepNone {
			break
		}
		s = s.apply(step)
	}
	return s
}

// BlocksCommits reports whether commits need more acknowledgments than the connected standbys can give.
func (s State) BlocksCommits(connected Names) bool {
	return len(s.Acks.Members.intersect(connected)) < s.Acks.Count
}

// AfterTakeover returns the votes that apply once next takes over from the leader. The last WAL that next received may exist
// only on next and the former leader: no standby need have acknowledged it, yet clients can read it as soon as next is
// promoted. The quorum is therefore raised so that any later election includes one of the two, until more standbys have
// that WAL.
//
// A member that is not a voter can take over if last, a leader that never wrote the `sync` key, shut down cleanly and
// next has all of its WAL. Only these two are then known to have every commit. In all other cases last is empty.
func (v Votes) AfterTakeover(next, last string) Votes {
	switch all := v.Voters.with(v.Leader); {
	case v.Leader == "":
	case !all.Has(next) && last != "":
		v = Votes{Leader: last, Voters: Names{next}.without(Names{last})}
	case len(v.Voters) > 0 && all.Has(next):
		v.Quorum = max(v.Quorum, len(all)-2)
	}
	return v
}

// AfterPromotion returns the state in which next may start to accept writes after a failover. Its commits wait for
// enough of the other members that any winner of an election under the current votes has them, and for at least count.
// If there are no voters, only the leader itself or a candidate named by an operator may be promoted.
func (s State) AfterPromotion(next string, count int) State {
	s.Acks.Members = s.Votes.Voters.with(s.Votes.Leader).without(Names{next})
	all := len(s.Acks.Members)
	s.Acks.Count = min(max(all-s.Votes.Quorum, count, 1), all)
	return s
}
