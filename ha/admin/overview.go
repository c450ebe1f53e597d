package admin

import (
	"context"
	"sync"
	"time"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/diagnose/check"
	"github.com/pgregent/pgregent/internal/diagnose/forecast"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// OverviewOptions are the options of [Client.Overview].
type OverviewOptions struct {
	// History also fetches the members' event logs, from which the past leaders, outages and incidents are reconstructed.
	// That can take 10 seconds longer.
	History bool
}

// Overview explains the state of a cluster: its leader and guarantees, which members could be promoted, and what needs
// attention. It combines a status with what the members have already observed, so unlike [Client.Check], it causes no
// work in PostgreSQL. It waits at most 4 seconds for unreachable members, and reports them in the result.
//
// If the status is a cached copy, the overview comes from the member that provided the copy, which knows more about the
// DCS outage. Overview fails only then, or if the client is closed, with [ErrUnavailable].
func (c *Client) Overview(ctx context.Context, status Status, o OverviewOptions) (health.Overview, error) {
	if status.Cached != nil {
		return c.overviewOfMember(ctx, status.Cached.url, o)
	}
	s := status.opsState()
	members := s.KnownMembers(s.Config.FailsafeMode)
	results := c.rest.Poll(ctx, members)
	if o.History {
		c.addEventLogs(ctx, members, results)
	}
	now := time.Now()
	overview := forecast.NewOverview(status.Cluster, s.Snapshot, results, now)
	observation := api.ClusterObservation{Scope: status.Cluster, At: overview.At, Snapshot: s.Snapshot, Statuses: results}
	overview.SetVerdict(check.EvaluateObservation(ctx, c.rest, observation))
	if c.isClosed() { // Healthy members would be reported as unreachable.
		return health.Overview{}, newError(ErrUnavailable, "%w", errClosed)
	}
	return overview, nil
}

func (c *Client) overviewOfMember(ctx context.Context, url string, o OverviewOptions) (health.Overview, error) {
	timeout := cacheTimeout
	if o.History {
		timeout = memberTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	overview, err := c.rest.Overview(ctx, url)
	if err != nil {
		return health.Overview{}, newError(ErrUnavailable, "%w", err)
	}
	return overview, nil
}

// addEventLogs adds the members' event logs to the results of a poll. The overview lists those that are missing.
func (c *Client) addEventLogs(ctx context.Context, members []cluster.Member, results []api.PollResult) {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i, r := range results {
		if r.Err != nil || r.Status.Pgregent == nil {
			continue
		}
		wg.Go(func() {
			if lines, err := c.rest.Events(ctx, members[i].APIURL, time.Time{}, 0); err == nil {
				results[i].Events = lines.Parse()
			}
		})
	}
	wg.Wait()
}
