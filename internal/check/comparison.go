package check

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/problem"
)

// Members apply a change of the configuration at slightly different times, so a difference is confirmed after a delay.
const (
	confirmationDelay   = 750 * time.Millisecond
	confirmationTimeout = 2 * time.Second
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
	if len(comparison.Differences) == 0 {
		return &comparison
	}
	ctx, cancel := context.WithTimeout(ctx, confirmationTimeout)
	defer cancel()
	select {
	case <-ctx.Done():
	case <-time.After(confirmationDelay):
		if second, err := client.Comparison(ctx, apiURL); err == nil && second.Error == "" {
			return &second
		}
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
	for _, p := range m.Comparison.Differences {
		// A failed comparison repeats old differences. Those that degrade the member still affect an election.
		if m.Comparison.Error == "" || p.Code.Degrades() {
			problems = append(problems, p)
		}
	}
	return problems
}

// checkCompared notes a comparison that failed. It is no alarm, because every restart and leader change causes one.
func (e *evaluation) checkCompared(m Member) {
	if m.Comparison != nil && m.Comparison.Error != "" {
		e.addFinding(OK, codeNotCompared, m.Name, "whether it differs from the leader is unknown: "+m.Comparison.Error,
			"run `pgregent check` again when both members respond")
	}
}
