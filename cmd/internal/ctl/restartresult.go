package ctl

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/problem"
)

// whyRestartFellShort returns which of the changes that were pending on a member its restart has not applied, or "". before
// is the member's key from before the restart.
func (s *session) whyRestartFellShort(ctx context.Context, before cluster.Member) string {
	wasPending := before.PendingRestart || before.NewBinaries.Pending()
	if !wasPending || s.app.patronictlMode {
		return ""
	}
	// The member responds to the request before it updates its key.
	wait, cancel := context.WithTimeout(ctx, s.clusterState.Config.LoopWait+s.clusterState.Config.RetryTimeout)
	defer cancel()
	why := "it is unknown whether the pending changes are in effect; see `pgregent list`"
	for {
		err := s.readCluster(wait)
		switch m, _ := s.clusterState.Member(before.Name); {
		case err != nil || m.State != cluster.StateRunning:
		case m.PendingRestart:
			why = "a restart is still pending for " + strings.Join(slices.Sorted(maps.Keys(m.PendingRestartReason)), ", ") +
				"; run `pgregent restart --rolling --pending`, which restarts the members in the required order"
		case m.NewBinaries.Pending():
			why = m.NewBinaries.String()
		default:
			return s.describeRejectedChange(ctx, before)
		}
		select {
		case <-wait.Done():
			return why
		case <-time.After(rollingPollInterval):
		}
	}
}

// describeRejectedChange returns the problem of a member that has started with its last working settings, or "". A change
// that was rejected is no longer pending either.
func (s *session) describeRejectedChange(ctx context.Context, before cluster.Member) string {
	agent := s.fetchStatuses(ctx, []cluster.Member{before})[0].Status.Pgregent
	if agent == nil {
		return ""
	}
	rejected := problem.Find(agent.ProblemDetails, problem.SettingsRejected)
	for name := range before.PendingRestartReason {
		if strings.Contains(rejected.Cause, name) {
			return rejected.String()
		}
	}
	return ""
}
