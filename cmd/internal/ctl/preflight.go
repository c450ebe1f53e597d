package ctl

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/rest"
)

// whyLeaderCannotHandOver returns why the leader would refuse a switchover to any candidate, or "".
func whyLeaderCannotHandOver(leader string, statuses []rest.PollResult) string {
	for _, r := range statuses {
		if agent := r.Status.Pgregent; r.Member == leader && agent != nil && !r.Status.HasPosition {
			return fmt.Sprintf("%s cannot hand over (%s)", leader, agent.Detail)
		}
	}
	return ""
}

// isReplayStuck reports whether the candidate has WAL to replay, and replays none of it for as long as the preparation of a
// switchover would wait.
func (s *session) isReplayStuck(ctx context.Context, candidate string) bool {
	m, _ := s.clusterState.Member(candidate)
	members := []cluster.Member{m}
	first := s.fetchStatuses(ctx, members)[0].Status
	if s.clusterState.Config.StandbyCluster || api.HasReplayed(first.Replayed, first.Received) {
		return false
	}
	// The status of a member can be as old as its last HA cycle.
	deadline := time.Now().Add(max(api.CandidateReplayTimeout, s.clusterState.Config.LoopWait+time.Second))
	for time.Now().Before(deadline) {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(rollingPollInterval):
		}
		if s.fetchStatuses(ctx, members)[0].Status.Replayed > first.Replayed {
			return false
		}
	}
	return true
}

// checkFollowers returns the error of api.CheckFollowers if the leader would run that check for m.
func (s *session) checkFollowers(ctx context.Context, m leaderChange, candidate string) error {
	c := s.clusterState
	leaderPrepares := !c.Config.StandbyCluster && !c.HasPatroniLeader()
	needsFollowers := m.action == "switchover" && !m.allowDegraded
	if !leaderPrepares || !needsFollowers {
		return nil
	}
	return api.CheckFollowers(ctx, c, candidate, func(ctx context.Context, follower cluster.Member) (api.Probes, error) {
		return s.client.ReplicationProbes(ctx, follower.APIURL)
	})
}
