package check

import (
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres"
)

func failProbe(m *Member, kind postgres.ProbeKind, target string) {
	m.Probes.Results = append(m.Probes.Results,
		postgres.ProbeResult{Kind: kind, Target: target, Outcome: postgres.ProbeFailed, Error: "the error", Remedy: "the remedy"})
}

func (f *fixture) plan(m *Member, settling bool) {
	m.Status.Pgregent.Planned = api.PlannedOperation{Kind: "restart", OfLeader: m == f.pg1, Settling: settling}
}
