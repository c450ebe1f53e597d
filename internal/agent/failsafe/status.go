package failsafe

import (
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/problem"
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
		List: list.Members, All: list.Unanimous, Votes: list.VoteQuorum(),
		Grants: f.lease.GrantsNeeded(), Required: f.lease.MayRunPatroni(),
		GrantedTo: v.GrantedTo, GrantLeft: v.GrantRemaining.Seconds(), GrantedToPatroni: v.GrantedToPatroni,
		NoVote: v.VoterStateLost, Ballot: ballot.Members, BallotVotes: ballot.Need,
		VotesWithoutState: v.VoterStateLost && f.Voter().votesWithoutState(),
	}
	if len(record.Members) > 0 {
		voter := f.Voter().Snapshot().State()
		grantedToOther := v.GrantedTo != "" && voter.Grant.Nonce != record.Nonce
		status.RefusesHolder = grantedToOther || voter.Closed.Compare(record.Stamp()) > 0
	}
	return status
}

// ReportUnexpectedGrant reports an outstanding grant that the current leader cannot have requested. The grant stays in
// effect until it expires (R14).
func (f *Mode) ReportUnexpectedGrant(v policy.Failsafe) {
	if v.GrantedTo == "" || !f.config.FailsafeMode {
		f.problems.Clear(problem.UnexpectedFailsafeGrant)
		return
	}
	record, _, _, _ := f.lease.Record()
	grant := f.Voter().Snapshot().State().Grant
	leader := f.store.Leader.Name
	otherProcess := record.Nonce != "" && !v.GrantedToPatroni && grant.Nonce != record.Nonce
	var faults []string
	if leader != "" && (v.GrantedTo != leader || otherProcess) {
		faults = append(faults, "was not requested by the current leader")
	}
	if v.GrantRemaining > f.filter.Load().state.Load().MaxTTL+ttlTolerance {
		faults = append(faults, "is longer than ttl")
	}
	if len(faults) == 0 {
		f.problems.Clear(problem.UnexpectedFailsafeGrant)
		return
	}
	f.problems.Set(problem.UnexpectedFailsafeGrant,
		fmt.Sprintf("a failsafe grant of %v to %q %s, and this member does not vote in a failover until it expires",
			time.Duration(grant.TTL), v.GrantedTo, strings.Join(faults, " and ")),
		"wait; this is normal after a change of leader; at other times, restrict access to the REST API")
}
