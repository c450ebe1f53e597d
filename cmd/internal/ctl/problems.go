package ctl

import (
	"context"
	"slices"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/rest"
)

// printCurrentProblems prints the problems that the members report themselves. It falls back on the member keys only
// for members that did not respond: the keys are out of date while a member cannot write to the DCS.
func (s *session) printCurrentProblems(ctx context.Context, o rest.Overview) {
	members := slices.Clone(s.state.Members)
	for _, current := range o.Members {
		i := slices.IndexFunc(members, func(m cluster.Member) bool { return m.Name == current.Name })
		if i < 0 {
			members = append(members, cluster.Member{Name: current.Name, Problems: current.Problems})
		} else {
			members[i].Problems = current.Problems
		}
	}
	printProblems(s.app.Out, members)
	if !slices.ContainsFunc(members, func(m cluster.Member) bool { return m.Name == s.config.Name }) {
		s.printUnlistedProblems(ctx)
	}
}

// printUnlistedProblems prints the problems of the member that the configuration file describes. It is for a member
// that has no key in the DCS, which may be because it cannot write one.
func (s *session) printUnlistedProblems(ctx context.Context) {
	if s.config.Name == "" || s.config.RestAPI.Connect == "" {
		return
	}
	call, cancel := context.WithTimeout(ctx, fallbackTimeout)
	defer cancel()
	status, err := s.client.Status(call, s.config.RestAPI.URL())
	if err != nil || status.Pgregent == nil || status.Scope != s.config.Scope {
		return
	}
	printProblems(s.app.Out, []cluster.Member{{Name: status.Name, Problems: status.Pgregent.Problems}})
}
