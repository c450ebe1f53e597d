package agent

import (
	"context"

	"github.com/pgregent/pgregent/internal/cluster"
)

// prepareCandidate runs the steps that make the candidate of a switchover ready, while the primary accepts writes and
// before its final checkpoint. An error refuses the switchover, so a step that is only an optimization returns none.
func (n *Node) prepareCandidate(ctx context.Context, candidate cluster.Member) error {
	if err := n.server.AwaitCandidateFlush(ctx, candidate.Name); err != nil {
		return err
	}
	return ctx.Err()
}
