package pgserver

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres"
)

// walSenderQueryTimeout limits the query for the WAL senders just before a shutdown. Clients may already be paused.
const walSenderQueryTimeout = 250 * time.Millisecond

// PlanShutdown decides which WAL senders may be disconnected if they delay the shutdown that is about to begin.
// candidate is the target of a switchover, or empty.
//
// Safety: the candidate needs the shutdown checkpoint (invariant I15), so its WAL sender is protected. If another
// cluster takes over, its name is unknown, so every physical WAL sender is protected that does not serve a member.
func (s *Server) PlanShutdown(ctx context.Context, candidate string) postgres.Shutdown {
	call, cancel := s.host.Within(ctx, walSenderQueryTimeout)
	defer cancel()
	status := s.store.WithMemberNames(s.postgres.ObserveCached(call))
	if !status.Responding {
		status = s.Status
	}
	var plan postgres.Shutdown
	for _, w := range status.Walsenders {
		_, isMember := s.store.Member(w.ApplicationName)
		isCandidate := candidate != "" && w.ApplicationName == candidate
		mayBeRemote := candidate == cluster.RemotePrimary && !isMember
		if !w.Logical && (isCandidate || mayBeRemote) {
			plan.Protected = append(plan.Protected, w)
		} else {
			plan.Expendable = append(plan.Expendable, w)
		}
	}
	return plan
}

// ExpediteShutdown removes what delays a fast shutdown, in the background, until ctx ends. If only the archiver or WAL
// senders remain after the shutdown checkpoint, it passes their names to drained.
func (s *Server) ExpediteShutdown(ctx context.Context, plan postgres.Shutdown, drained func(lingering []string)) {
	s.host.Go(func() {
		if lingering := s.postgres.ExpediteShutdown(ctx, plan); len(lingering) > 0 && ctx.Err() == nil {
			drained(lingering)
		}
	})
}
