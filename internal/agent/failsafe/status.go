package failsafe

import (
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// Status returns the member's failsafe state for GET /patroni, or nil if failsafe mode is not in effect.
func (f *Mode) Status(v policy.Failsafe) *api.FailsafeStatus {
	record, _, _, _ := f.lease.Record()
	ballot, _ := f.lease.Ballot(f.lease.IsNewCluster())
	if len(record.Members) == 0 && len(ballot.Members) == 0 {
		return nil
	}
	list := record.FailsafeList()
	status := &api.FailsafeStatus{
		List: list.Members, Suspended: v.Suspended, Votes: list.VoteQuorum(),
		Grants: f.lease.GrantsNeeded(), Required: f.lease.PossiblePatroniMembers(),
		GrantedTo: v.GrantedTo, GrantLeft: v.GrantRemaining.Seconds(), GrantedToPatroni: v.GrantedToPatroni,
		NoVote: v.VoterStateLost, Ballot: ballot.Members, BallotVotes: ballot.Need,
		VotesWithoutState: v.VoterStateLost && f.Voter().mayVoteWithoutState(),
	}
	if len(record.Members) > 0 {
		voter := f.Voter().Snapshot().State()
		grantedToOther := v.GrantedTo != "" && voter.Grant.Nonce != record.Nonce
		status.RefusesHolder = grantedToOther || voter.Closed.Compare(record.Stamp()) > 0
	}
	return status
}
