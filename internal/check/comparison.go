package check

import (
	"context"
	"errors"
	"slices"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/problem"
)

// fetchComparison returns nil for a member that does not compare itself with the leader.
func fetchComparison(ctx context.Context, client *rest.Client, apiURL string) *api.Comparison {
	comparison, err := client.Comparison(ctx, apiURL)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	if err != nil {
		comparison.Error = err.Error()
	}
	return &comparison
}

// withComparison adds the result of the requested comparison to the problems in the member's status. Those can include the
// result of an earlier one, which it replaces.
func (m Member) withComparison(problems []problem.Problem) []problem.Problem {
	if m.Comparison == nil || m.Comparison.Member == "" {
		return problems
	}
	problems = slices.DeleteFunc(problems, func(p problem.Problem) bool { return p.Code == problem.WorseThanLeader })
	return append(problems, m.Comparison.Differences...)
}

// checkCompared notes a comparison that failed. It is no alarm, because every restart and leader change causes one.
func (e *evaluation) checkCompared(m Member) {
	if m.Comparison != nil && m.Comparison.Error != "" {
		e.addFinding(OK, codeNotCompared, m.Name, "whether it differs from the leader is unknown: "+m.Comparison.Error,
			"run `pgregent check` again when both members respond")
	}
}
