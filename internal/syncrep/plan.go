package syncrep

import (
	"errors"
	"fmt"
	"slices"
)

// Plan returns the steps that lead from s to w, or none if there is nothing to do. Execute only the first step and then
// call Plan again, because later steps depend on the state observed after it. If the error wraps ErrState, the returned
// steps are the safe prefix of the plan.
func Plan(s State, w Target) ([]Step, error) {
	s.Acks.Count = min(s.Acks.Count, len(s.Acks.Members))
	p := &planner{State: s, Target: w, confirmed: len(w.Ready.intersect(s.Acks.Members))}
	p.run()
	if p.err != nil {
		return p.merged(), fmt.Errorf("%w: %w", ErrState, p.err)
	}
	return p.merged(), nil
}

// ErrState indicates a state from which there is no safe step.
var ErrState = errors.New("inconsistent synchronous replication state")

type planner struct {
	State
	Target
	confirmed int // number of synchronous standbys known to have every commit
	steps     []Step
	err       error // the first error; it stops planning
}

// merged collapses consecutive steps of the same kind, whose intermediate states nobody would observe.
func (p *planner) merged() (out []Step) {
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

// vote plans a change of the `sync` key. While fewer standbys are confirmed than a commit needs, an election must
// involve more voters; if pending is true, the shortfall is added to quorum.
func (p *planner) vote(quorum int, voters Names, pending bool) {
	switch {
	case quorum < 0 || quorum > 0 && quorum >= len(voters):
		p.fail("quorum %d is invalid for %d voters", quorum, len(voters))
		return
	case p.confirmed == 0 && len(p.Votes.Voters) == 0:
		quorum, voters = 0, nil // no standby is confirmed, so there are no voters
	case pending:
		quorum += max(p.Acks.Count-p.confirmed, 0)
	}
	p.setVotes(Votes{Leader: p.Votes.Leader, Quorum: quorum, Voters: voters})
	if p.err == nil && !p.check() {
		p.steps = p.steps[:len(p.steps)-1]
	}
}

func (p *planner) check() bool {
	err := p.Safe(p.Leader)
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

// acknowledge plans a change of synchronous_standby_names.
func (p *planner) acknowledge(count int, members Names) {
	if p.err != nil {
		return
	}
	if count < 0 || count > len(members) {
		p.fail("cannot require %d acknowledgments from %d standbys", count, len(members))
		return
	}
	p.Acks = Acks{Count: count, Members: members}
	if p.check() {
		p.steps = append(p.steps, Step{Kind: StepAcks, Acks: p.Acks, Votes: Votes{Leader: p.Votes.Leader}})
	}
}

func (p *planner) run() {
	if p.Votes.Leader != p.Leader {
		p.takeOver()
		if p.Safe(p.Leader) == nil && len(p.Acks.Members.intersect(p.Active)) == 0 {
			return // the standbys are about to connect; do not drop them yet
		}
	}
	if p.Safe(p.Leader) != nil {
		p.vote(len(p.Acks.Members)-p.Acks.Count, p.Acks.Members, true)
	}
	if connected := p.Acks.Members.intersect(p.Active); p.confirmed == 0 && len(connected) > 0 {
		p.confirmed = min(len(connected), len(p.Votes.Voters)-p.Votes.Quorum) // the number that the quorum already relies on
	}
	for _, phase := range []func(){p.finishInterrupted, p.finishCountChange, p.removeInactive, p.addNew, p.resize} {
		if phase(); p.err != nil {
			return
		}
	}
}

// takeOver turns the former leader into a voter. If no synchronous standbys are set, commits first wait for the voters.
func (p *planner) takeOver() {
	voters := p.Votes.Voters.minus(Names{p.Leader}).plus(p.Votes.Leader)
	if len(p.Acks.Members) == 0 {
		p.acknowledge(len(voters)-p.Votes.Quorum, voters)
	}
	p.setVotes(Votes{Leader: p.Leader, Quorum: p.Votes.Quorum, Voters: voters})
}

// finishInterrupted completes a change that was interrupted halfway, leaving Acks.Members and the voters different.
func (p *planner) finishInterrupted() {
	acks, voters := p.Acks.Members, p.Votes.Voters
	switch {
	case acks.Equal(voters):
	case acks.SubsetOf(voters):
		if inactive := voters.minus(acks).minus(p.Active); len(inactive) > 0 {
			p.vote(len(voters)-len(inactive)-p.Acks.Count, voters.minus(inactive), len(acks.minus(p.Active)) == 0)
		}
		if back := p.Votes.Voters.intersect(p.Active).minus(acks); len(back) > 0 {
			p.acknowledge(p.Acks.Count, acks.plus(back...))
		}
	case voters.SubsetOf(acks):
		p.finishGrowth()
	}
	if p.err == nil && !p.Acks.Members.Equal(p.Votes.Voters) {
		p.fail("synchronous_standby_names has %v, but the sync key has %v", p.Acks.Members, p.Votes.Voters)
	}
}

// finishGrowth completes an interrupted change in which the voters are a proper subset of Acks.Members.
func (p *planner) finishGrowth() {
	inactive := p.Acks.Members.minus(p.Active)
	if left := p.Acks.Members.minus(inactive); len(inactive) > 0 && len(left) > 0 &&
		(len(p.Votes.Voters) == 0 || len(left.intersect(p.Votes.Voters)) > 0) {
		p.acknowledge(min(p.Acks.Count, len(left)), left)
	}
	if add := p.Acks.Members.minus(p.Votes.Voters).intersect(p.Active); len(add) > 0 {
		voters := p.Votes.Voters.plus(add...)
		p.vote(len(voters)-p.Acks.Count, voters, true)
	}
	if rest := p.Acks.Members.minus(p.Votes.Voters); len(rest) > 0 {
		left := p.Acks.Members.minus(rest)
		p.acknowledge(min(p.Acks.Count, len(left)), left)
	}
}

// finishCountChange completes an interrupted change of Acks.Count, which leaves the quorum larger than necessary.
func (p *planner) finishCountChange() {
	all := len(p.Acks.Members)
	switch margin := p.Votes.Quorum + min(p.Acks.Count, p.confirmed) - all; {
	case margin > 0 && p.Acks.Count > p.Count:
		p.acknowledge(max(p.Count, len(p.Votes.Voters)-p.Votes.Quorum), p.Acks.Members)
	case margin > 0:
		p.vote(all-p.Acks.Count, p.Votes.Voters, true)
	case p.Acks.Count == p.Count && p.Votes.Quorum+p.Acks.Count > all && p.Acks.Count > p.confirmed:
		p.vote(all-p.Acks.Count, p.Votes.Voters, true)
	}
}

// removeInactive removes standbys that are no longer active: first as many as the quorum can spare, then the rest by
// lowering Acks.Count.
func (p *planner) removeInactive() {
	inactive := p.Acks.Members.minus(p.Active)
	if len(inactive) == 0 {
		return
	}
	if len(inactive) == len(p.Acks.Members) {
		p.vote(0, nil, false)
		p.acknowledge(0, nil)
		return
	}
	if spare := p.Votes.Quorum; spare > 0 {
		drop := slices.Clone(inactive)
		slices.Reverse(drop)
		drop = drop[:min(spare, len(drop))]
		members := p.Acks.Members.minus(drop)
		p.acknowledge(min(max(p.Acks.Count, p.Count), len(members)), members)
		voters := p.Votes.Voters.minus(drop)
		inactive = inactive.intersect(p.Acks.Members)
		p.vote(len(voters)-p.Acks.Count, voters, len(inactive) == 0)
	}
	if len(inactive) > 0 && p.err == nil {
		members, voters, count := p.Acks.Members.minus(inactive), p.Votes.Voters.minus(inactive), p.Acks.Count-len(inactive)
		quorum := 0
		if fewer := count - min(p.Count, len(members)); fewer != 0 {
			quorum = min(fewer, len(voters)-1)
		}
		p.vote(quorum, voters, false)
		p.acknowledge(count, members)
	}
}

// addNew adds standbys that have become active.
func (p *planner) addNew() {
	add := p.Active.minus(p.Acks.Members)
	if len(add) == 0 {
		return
	}
	if missing := p.Count - p.Acks.Count; missing > 0 {
		subset := add
		if len(p.Acks.Members) > 0 { // otherwise there is only the leader, and all can be added at once
			subset = add[:min(missing, len(add))]
		}
		p.acknowledge(p.Acks.Count+min(missing, len(subset)), p.Acks.Members.plus(subset...))
		voters := p.Votes.Voters.plus(subset...)
		p.vote(max(len(voters)-p.Count, 0), voters, true)
		add = add.minus(p.Acks.Members)
	}
	if len(add) > 0 {
		voters := p.Votes.Voters.plus(add...)
		p.vote(len(voters)-p.Count, voters, p.Count > p.confirmed)
		p.acknowledge(p.Count, p.Acks.Members.plus(add...))
	}
}

// resize changes the number of standbys that must acknowledge a commit.
func (p *planner) resize() {
	more := min(p.Count, len(p.Acks.Members)) - p.Acks.Count
	switch {
	case more > 0:
		p.acknowledge(p.Acks.Count+more, p.Acks.Members)
		p.vote(len(p.Votes.Voters)-p.Acks.Count, p.Votes.Voters, true)
	case more < 0:
		if p.Votes.Quorum-more < len(p.Votes.Voters) {
			p.vote(len(p.Votes.Voters)-p.Acks.Count-more, p.Votes.Voters, p.Count > p.confirmed)
		}
		p.acknowledge(p.Acks.Count+more, p.Acks.Members)
	}
}
