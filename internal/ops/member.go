package ops

import (
	"context"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// Member is the member on which an operation runs. The agent implements it. All methods are safe for concurrent use.
type Member interface {
	Cluster
	// Report returns the member's latest observations and decision. It never blocks. The caller may keep the result but
	// must not modify it.
	Report() *api.Report
	// RefreshComparisons makes the candidate, or every standby if candidate is empty, compare itself with the leader.
	RefreshComparisons(ctx context.Context, candidate string)
	// CancelSwitchover cancels the switchover that the member is preparing, and reports whether there was one.
	CancelSwitchover() bool
}
