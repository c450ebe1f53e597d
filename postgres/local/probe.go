package local

import (
	"context"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/probe"
)

// Probe implements postgres.Prober.
func (s *Server) Probe(ctx context.Context, options postgres.ProbeOptions) []postgres.ProbeResult {
	if lock, found := s.lockout.blockingLock(); found { // Each further login would only add a process that waits.
		return []postgres.ProbeResult{blockedLoginResult(lock)}
	}
	conf := s.conf.LastApplied()
	options.Rewind = options.Rewind && conf != nil && conf.Settings().UseRewind
	results := probe.Run(ctx, s.client, s.dir, s.conf.DryRunAppliedConfig, options)
	// A lock on a system catalog can block logins although the status query works, because a login reads more catalogs.
	// If no session could be opened, look for such a lock.
	first := results[0]
	hasNoSession := first.Kind == postgres.ProbeLogin && first.Target == "" && first.Outcome == postgres.ProbeFailed
	if hasNoSession {
		if lock, found := s.findCatalogLock(ctx, first.SQLState); found {
			results[0] = blockedLoginResult(lock)
		}
	}
	return results
}

func blockedLoginResult(lock catalogLock) postgres.ProbeResult {
	return postgres.ProbeResult{Kind: postgres.ProbeLogin, Outcome: postgres.ProbeFailed, Error: lock.cause(), Remedy: lock.remedy()}
}
