package agent

import (
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/problem"
)

// status returns the member's failsafe state for GET /patroni, or nil if failsafe mode is not in effect.
func (f *failsafe) status(v policy.Failsafe) *api.FailsafeStatus {
	record, _, _, _ := f.lease.Record()
	ballot, _ := f.lease.Ballot(f.lease.fresh())
	if len(record.Members) == 0 && len(ballot.Members) == 0 {
		return nil
	}
	list := record.List()
	status := &api.FailsafeStatus{
		List: list.Members, All: list.Unanimous, Promises: list.GrantQuorum(), Votes: list.VoteQuorum(),
		PromisedTo: v.GrantedTo, PromisedFor: v.GrantRemaining.Seconds(), PromisedToPatroni: v.GrantedToPatroni,
		NoVote: v.VoterStateLost, Ballot: ballot.Members, BallotVotes: ballot.Need,
	}
	if stored := f.lease.Stored(); len(stored.Members) > 0 {
		voter := f.loadedVoter().snapshot.Load().State()
		grantedToOther := v.GrantedTo != "" && voter.Grant.Nonce != stored.Nonce
		status.RefusesHolder = grantedToOther || voter.Closed.Compare(stored.Stamp()) > 0
	}
	return status
}

// reportUnexpectedGrant reports an outstanding grant that the current leader cannot have requested. The grant stays in
// effect until it expires (R14).
func (f *failsafe) reportUnexpectedGrant(v policy.Failsafe) {
	if v.GrantedTo == "" || !f.config.FailsafeMode {
		f.problems.clear(problem.UnexpectedFailsafeGrant)
		return
	}
	record := f.lease.Stored()
	grant := f.loadedVoter().snapshot.Load().State().Grant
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
		f.problems.clear(problem.UnexpectedFailsafeGrant)
		return
	}
	f.problems.set(problem.UnexpectedFailsafeGrant,
		fmt.Sprintf("a failsafe grant of %v to %q %s, and this member does not vote in a failover until it expires",
			time.Duration(grant.TTL), v.GrantedTo, strings.Join(faults, " and ")),
		"if no former leader requested it, restrict access to the REST API")
}

// announceVoteAhead tells the lease holder about a vote for a later stamp than the record's, which would make this
// member refuse its grant requests. The holder then renews with a higher rank (R4d).
//
// Safety: the vote still binds. The renewal changes the record's version, so the acquisition that the vote was given
// for fails its compare-and-swap.
func (f *failsafe) announceVoteAhead() {
	record, _, usable, _ := f.lease.Record()
	voted := f.loadedVoter().snapshot.Load().State().Closed
	if usable && voted.Compare(record.Stamp()) > 0 {
		f.lease.ReportStamp(voted, f.host.Now())
	}
}

// grantLeft returns how long the member's grant remains outstanding, counted from a time in the forecast.
func (s *simMember) grantLeft(at time.Duration) time.Duration {
	return max(time.Duration(s.failsafe().PromisedFor*float64(time.Second))-at, 0)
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
