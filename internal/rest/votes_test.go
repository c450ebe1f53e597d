package rest

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
)

func TestMissingVotes(t *testing.T) {
	member := func(name string, f FailsafeStatus) PollResult {
		return PollResult{Member: name, Status: Status{Pgregent: &PgregentStatus{Failsafe: &f}}}
	}
	ballot := FailsafeStatus{Ballot: []string{"a", "b", "c"}, BallotVotes: 2}
	candidate := member("b", ballot)
	ballot.NoVote = true
	for name, c := range map[string]struct {
		statuses []PollResult
		refused  bool
	}{
		"enough votes":      {[]PollResult{candidate, member("c", FailsafeStatus{})}, false},
		"no votes needed":   {[]PollResult{member("b", FailsafeStatus{})}, false},
		"grant expires":     {[]PollResult{candidate, member("c", FailsafeStatus{GrantLeft: 5})}, false},
		"long grant":        {[]PollResult{candidate, member("c", FailsafeStatus{GrantLeft: 3600})}, true},
		"voter unreachable": {[]PollResult{candidate, {Member: "c", Err: errors.New("timeout")}}, true},
		"voter lost state":  {[]PollResult{candidate, member("c", FailsafeStatus{NoVote: true})}, true},
		"voter has only its data": {[]PollResult{candidate,
			member("c", FailsafeStatus{NoVote: true, VotesWithoutState: true})}, false},
		"not in the list": {[]PollResult{member("b", FailsafeStatus{Ballot: []string{"a", "c"}, BallotVotes: 1}),
			member("c", FailsafeStatus{})}, true},
		"own vote missing": {[]PollResult{member("a", FailsafeStatus{}), member("b", ballot),
			member("c", FailsafeStatus{})}, true},
	} {
		t.Run(name, func(t *testing.T) {
			var state cluster.Cluster
			state.Config.TTL = 8 * time.Second
			require.Empty(t, WhyVotesMissing(state, "b", c.statuses), "failsafe mode is off")
			state.Config.FailsafeMode = true
			if why := WhyVotesMissing(state, "b", c.statuses); c.refused {
				require.Contains(t, why, policy.FailsafeRemedy)
			} else {
				require.Empty(t, why)
			}
			state.Leader.Name = "a"
			require.Empty(t, WhyVotesMissing(state, "b", c.statuses), "the leader releases the lease")
		})
	}
}
