package syncrep

import (
	"errors"
	"fmt"
	"slices"
)

// Plan returns the steps that lead from s to w, or none if there is nothing to do. Execute only the first step and then
// call Plan again, because later steps depend on the state observed after it. If the error wraps ErrNoSafeStep, the
// returned steps are the safe prefix of the plan.
func Plan(s State, w Target) ([]Step, error) {
	s.Acks.Count = min(s.Acks.Count, len(s.Acks.Members))
	p := &planner{State: s, Target: w, confirmedStandbys: len(w.Ready.intersect(s.Acks.Members))}
	p.run()
	if p.err != nil {
		return p.mergedSteps(), fmt.Errorf("%w: %w", ErrNoSafeStep, p.err)
	}
	return p.mergedSteps(), nil
}

// ErrNoSafeStep indicates a state from which there is no safe step.
var ErrNoSafeStep = errors.New("inconsistent synchronous replication state")

type planner struct {
	State
	Target
	confirmedStandbys int // number of synchronous standbys known to have every commit
	steps             []Step
	err               error // the first error; it stops planning
}

// mergedSteps collapses consecutive steps of the same kind, whose intermediate states are never observed.
func (p *planner) mergedSteps() (out []Step) {
	for i, s := range p.steps {
		if i+1 < len(p.steps) && p.steps[i+1].Kind == s.Kind {
			continue
		}
		out = append(out, s)
		if s.Kind == StepRefresh {
			break
		}
	}
	return out
}

func (p *planner) fail(format string, args ...any) {
	if p.err == nil {
		p.err = fmt.Errorf(format, args...)
	}
}

// planSyncKeyChange plans a change of the `sync` key. A standby that was just made synchronous may lack earlier commits.
// While too few standbys are confirmed to have them all, an election must involve more voters, or its winner could lack
// one. If pending is true, the shortfall is therefore added to quorum.
// See test/upstream/patroni-quorum-counts-unconfirmed.sh.
func (p *planner) planSyncKeyChange(quorum int, voters Names, pending bool) {
	switch {
	case quorum < 0 || quorum > 0 && quorum >= len(voters):
		p.fail("quorum %d is invalid for %d voters", quorum, len(voters))
		return
	case p.confirmedStandbys == 0 && len(p.Votes.Voters) == 0:
		quorum, voters = 0, nil // no standby is confirmed, so there are no voters
	case pending:
		quorum += max(p.Acks.Count-p.confirmedStandbys, 0)
	}
	p.setVotes(Votes{Leader: p.Votes.Leader, Quorum: quorum, Voters: voters})
	if p.err == nil && !p.checkSafe() {
		p.steps = p.steps[:len(p.steps)-1]
	}
}

func (p *planner) checkSafe() bool {
	err := p.CheckSafe(p.Leader)
	if err != nil {
		p.fail("%w", err)
	}
	return err == nil
}

func (p *planner) setVotes(next Votes) {
	if p.err != nil {
		return
	}
	if next.equal(p.Votes) {
		if len(next.Voters) > 0 {
			return
		}
		p.steps = append(p.steps, Step{Kind: StepRefresh, Votes: next})
	}
	p.Votes = next
	p.steps = append(p.steps, Step{Kind: StepVotes, Votes: next})
}

// planStandbyNamesChange plans a change of synchronous_standby_names.
func (p *planner) planStandbyNamesChange(count int, members Names) {
	if p.err != nil {
		return
	}
	if count < 0 || count > len(members) {
		p.fail("cannot require %d acknowledgments from %d standbys", count, len(members))
		return
	}
	p.Acks = Acks{Count: count, Members: members}
	if p.checkSafe() {
		p.steps = append(p.steps, Step{Kind: StepAcks, Acks: p.Acks, Votes: Votes{Leader: p.Votes.Leader}})
	}
}

func (p *planner) run() {
	if p.Votes.Leader != p.Leader {
		p.makeOldLeaderVoter()
		if p.CheckSafe(p.Leader) == nil && len(p.Acks.Members.intersect(p.Active)) == 0 {
			return // The standbys are about to connect to the new leader. Without them, its commits would not be replicated.
		}
	}
	if p.CheckSafe(p.Leader) != nil {
		p.planSyncKeyChange(len(p.Acks.Members)-p.Acks.Count, p.Acks.Members, true)
	}
	if connected := p.Acks.Members.intersect(p.Active); p.confirmedStandbys == 0 && len(connected) > 0 {
		// The quorum in the sync key already relies on this many standbys having every commit.
		p.confirmedStandbys = min(len(connected), len(p.Votes.Voters)-p.Votes.Quorum)
	}
	for _, phase := range []func(){p.finishInterruptedChange, p.finishAckCountChange,
		p.removeInactiveStandbys, p.addActiveStandbys, p.adjustAckCount} {
		if phase(); p.err != nil {
			return
		}
	}
}

// makeOldLeaderVoter turns the former leader into a voter. If no synchronous standbys are set, commits first wait for
// the voters.
func (p *planner) makeOldLeaderVoter() {
	voters := p.Votes.Voters.without(Names{p.Leader}).with(p.Votes.Leader)
	if len(p.Acks.Members) == 0 {
		p.planStandbyNamesChange(len(voters)-p.Votes.Quorum, voters)
	}
	p.setVotes(Votes{Leader: p.Leader, Quorum: p.Votes.Quorum, Voters: voters})
}

// finishInterruptedChange completes a change that was interrupted halfway, leaving Acks.Members and the voters
// different.
func (p *planner) finishInterruptedChange() {
	acks, voters := p.Acks.Members, p.Votes.Voters
	switch {
	case acks.Equal(voters):
	case acks.SubsetOf(voters):
		if inactive := voters.without(acks).without(p.Active); len(inactive) > 0 {
			p.planSyncKeyChange(len(voters)-len(inactive)-p.Acks.Count, voters.without(inactive), len(acks.without(p.Active)) == 0)
		}
		if back := p.Votes.Voters.intersect(p.Active).without(acks); len(back) > 0 {
			p.planStandbyNamesChange(p.Acks.Count, acks.with(back...))
		}
	case voters.SubsetOf(acks):
		p.finishAddingVoters()
	}
	if p.err == nil && !p.Acks.Members.Equal(p.Votes.Voters) {
		p.fail("synchronous_standby_names has %v, but the sync key has %v", p.Acks.Members, p.Votes.Voters)
	}
}

// finishAddingVoters completes an interrupted change in which the voters are a proper subset of Acks.Members.
func (p *planner) finishAddingVoters() {
	inactive := p.Acks.Members.without(p.Active)
	left := p.Acks.Members.without(inactive)
	keepsVoter := len(p.Votes.Voters) == 0 || len(left.intersect(p.Votes.Voters)) > 0
	if len(inactive) > 0 && len(left) > 0 && keepsVoter {
		p.planStandbyNamesChange(min(p.Acks.Count, len(left)), left)
	}
	if add := p.Acks.Members.without(p.Votes.Voters).intersect(p.Active); len(add) > 0 {
		voters := p.Votes.Voters.with(add...)
		p.planSyncKeyChange(len(voters)-p.Acks.Count, voters, true)
	}
	if rest := p.Acks.Members.without(p.Votes.Voters); len(rest) > 0 {
		left := p.Acks.Members.without(rest)
		p.planStandbyNamesChange(min(p.Acks.Count, len(left)), left)
	}
}

// finishAckCountChange completes an interrupted change of Acks.Count, which leaves the quorum larger than necessary.
func (p *planner) finishAckCountChange() {
	all := len(p.Acks.Members)
	switch margin := p.Votes.Quorum + min(p.Acks.Count, p.confirmedStandbys) - all; {
	case margin > 0 && p.Acks.Count > p.Count:
		p.planStandbyNamesChange(max(p.Count, len(p.Votes.Voters)-p.Votes.Quorum), p.Acks.Members)
	case margin > 0:
		p.planSyncKeyChange(all-p.Acks.Count, p.Votes.Voters, true)
	case p.Acks.Count == p.Count && p.Votes.Quorum+p.Acks.Count > all && p.Acks.Count > p.confirmedStandbys:
		p.planSyncKeyChange(all-p.Acks.Count, p.Votes.Voters, true)
	}
}

// removeInactiveStandbys removes standbys that are no longer active: first as many as the quorum can spare, then the
// rest by lowering Acks.Count.
func (p *planner) removeInactiveStandbys() {
	inactive := p.Acks.Members.without(p.Active)
	if len(inactive) == 0 {
		return
	}
	if len(inactive) == len(p.Acks.Members) {
		p.planSyncKeyChange(0, nil, false)
		p.planStandbyNamesChange(0, nil)
		return
	}
	if spare := p.Votes.Quorum; spare > 0 {
		drop := slices.Clone(inactive)
		slices.Reverse(drop)
		drop = drop[:min(spare, len(drop))]
		members := p.Acks.Members.without(drop)
		p.planStandbyNamesChange(min(max(p.Acks.Count, p.Count), len(members)), members)
		voters := p.Votes.Voters.without(drop)
		inactive = inactive.intersect(p.Acks.Members)
		p.planSyncKeyChange(len(voters)-p.Acks.Count, voters, len(inactive) == 0)
	}
	if len(inactive) > 0 && p.err == nil {
		members, voters, count := p.Acks.Members.without(inactive), p.Votes.Voters.without(inactive), p.Acks.Count-len(inactive)
		quorum := 0
		if fewer := count - min(p.Count, len(members)); fewer != 0 {
			quorum = min(fewer, len(voters)-1)
		}
		p.planSyncKeyChange(quorum, voters, false)
		p.planStandbyNamesChange(count, members)
	}
}

// addActiveStandbys adds standbys that have become active.
func (p *planner) addActiveStandbys() {
	add := p.Active.without(p.Acks.Members)
	if len(add) == 0 {
		return
	}
	if missing := p.Count - p.Acks.Count; missing > 0 {
		subset := add
		if len(p.Acks.Members) > 0 { // otherwise there is only the leader, and all can be added at once
			subset = add[:min(missing, len(add))]
		}
		p.planStandbyNamesChange(p.Acks.Count+min(missing, len(subset)), p.Acks.Members.with(subset...))
		voters := p.Votes.Voters.with(subset...)
		p.planSyncKeyChange(max(len(voters)-p.Count, 0), voters, true)
		add = add.without(p.Acks.Members)
	}
	if len(add) > 0 {
		voters := p.Votes.Voters.with(add...)
		p.planSyncKeyChange(len(voters)-p.Count, voters, p.Count > p.confirmedStandbys)
		p.planStandbyNamesChange(p.Count, p.Acks.Members.with(add...))
	}
}

// adjustAckCount changes the number of standbys that must acknowledge a commit.
func (p *planner) adjustAckCount() {
	more := min(p.Count, len(p.Acks.Members)) - p.Acks.Count
	switch {
	case more > 0:
		p.planStandbyNamesChange(p.Acks.Count+more, p.Acks.Members)
		p.planSyncKeyChange(len(p.Votes.Voters)-p.Acks.Count, p.Votes.Voters, true)
	case more < 0:
		if p.Votes.Quorum-more < len(p.Votes.Voters) {
			p.planSyncKeyChange(len(p.Votes.Voters)-p.Acks.Count-more, p.Votes.Voters, p.Count > p.confirmedStandbys)
		}
		p.planStandbyNamesChange(p.Acks.Count+more, p.Acks.Members)
	}
}
