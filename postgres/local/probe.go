package local

import (
	"context"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/probe"
)

// Probe implements postgres.Prober.
func (s *Server) Probe(ctx context.Context, options postgres.ProbeOptions) []postgres.ProbeResult {
	return probe.Run(ctx, s.client, s.dir, s.conf.TryStart, options)
}
