package local

import (
	"context"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/probe"
)

// Probe implements postgres.Prober.
func (s *Server) Probe(ctx context.Context, options postgres.ProbeOptions) []postgres.ProbeResult {
	if lock, found := s.lockout.blockingLock(); found { // Each further login would only add a process that waits.
		return []postgres.ProbeResult{blockedLogin(lock)}
	}
	conf := s.conf.LastApplied()
	options.Rewind = options.Rewind && conf != nil && conf.Settings().UseRewind
	results := probe.Run(ctx, s.client, s.dir, s.conf.TryStart, s.verifier.VerifiedAt(), options)
	// The status query does not read every catalog that a login reads.
	first := results[0]
	hasNoSession := first.Kind == postgres.ProbeLogin && first.Target == "" && first.Outcome == postgres.ProbeFailed
	if hasNoSession {
		if lock, found := s.findCatalogLock(ctx, first.SQLState); found {
			results[0] = blockedLogin(lock)
		}
	}
	return results
}

func blockedLogin(lock catalogLock) postgres.ProbeResult {
	return postgres.ProbeResult{Kind: postgres.ProbeLogin, Outcome: postgres.ProbeFailed, Error: lock.cause(), Remedy: lock.remedy()}
}
