package ctl

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/agent"
)

// fetchStatuses queries the members concurrently and returns their statuses in the same order.
func (s *session) fetchStatuses(ctx context.Context, members []cluster.Member) []rest.PollResult {
	all := make([]rest.PollResult, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			call, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			st, err := s.client.Status(call, m.APIURL)
			all[i] = rest.PollResult{Member: m.Name, Status: st, Err: err}
		})
	}
	wg.Wait()
	return all
}

// printCaveats prints what the member table does not show: unreachable members, whose rows may be stale, members that
// recently left the DCS, and the reason why there is no leader.
func (s *session) printCaveats(o rest.Overview) {
	for _, m := range o.Members {
		if m.Reachable {
			continue
		}
		since := ""
		if !m.LastContact.IsZero() {
			since = " since " + formatTime(m.LastContact)
		}
		what := "what stands above of it is what the store has"
		if _, listed := s.state.Member(m.Name); !listed {
			what = "it has left the store, and counts for failsafe mode still"
		}
		fmt.Fprintf(s.app.Out, " %s %s%s: %s\n", m.Name, m.State, since, what)
	}
	if o.Gone != "" {
		fmt.Fprintf(s.app.Out, " %s: see whether its machine and its agent run\n", o.Gone)
	}
	if o.Leader == "" {
		fmt.Fprintf(s.app.Out, " %s\n", o.Summary)
	}
}

// printFences prints the guarantee of each member's fence, followed by the guarantees of the cluster's configuration.
func (s *session) printFences(o rest.Overview) {
	t := table{title: " Fences ", columns: []string{"Member", "Version", "Bounded", "Rungs", "Guarantee"}}
	for _, m := range o.Members {
		bounded := map[bool]string{true: "yes", false: "no"}[m.Bounded]
		if !m.Reachable {
			bounded = "?"
		}
		t.rows = append(t.rows, []any{m.Name, m.Version, bounded, strings.Join(m.Mechanisms, ", "), m.Fence})
	}
	t.pretty(s.app.Out, false)
	for _, line := range [][2]string{{"Failsafe mode", o.Failsafe}, {"Commits", o.Commits},
		{"Lost leader", o.LostLeader}, {"Archive", o.Archive}} {
		fmt.Fprintf(s.app.Out, " %s: %s\n", line[0], line[1])
	}
}

// overview queries all members and summarizes the cluster. If withEvents is set, it also fetches their event logs.
// During a DCS outage it returns the overview of the configured member, which knows more about the outage.
func (s *session) overview(ctx context.Context, withEvents bool) (rest.Overview, error) {
	if s.cached != nil {
		timeout := fallbackTimeout
		if withEvents {
			timeout = memberTimeout
		}
		call, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return s.client.Overview(call, s.config.RestAPI.URL())
	}
	members := s.state.Known(s.state.Config.FailsafeMode)
	answers := s.fetchStatuses(ctx, members)
	var wg sync.WaitGroup
	for i, a := range answers {
		if withEvents && a.Err == nil && a.Status.Pgregent != nil {
			wg.Go(func() {
				call, cancel := context.WithTimeout(ctx, memberTimeout)
				defer cancel()
				// If this fails, the overview lists the member's events as missing.
				if eventLog, err := s.client.Events(call, members[i].APIURL, time.Time{}, 0); err == nil {
					answers[i].Events = eventLog.Parse()
				}
			})
		}
	}
	wg.Wait()
	return agent.NewOverview(s.config.Scope, s.snap, answers, time.Now()), nil
}
