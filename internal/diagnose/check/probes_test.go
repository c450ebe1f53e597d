package check

import (
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
)

func failProbe(m *Member, kind feature.ProbeKind, target string) {
	m.Probes.Results = append(m.Probes.Results,
		feature.ProbeResult{Kind: kind, Target: target, Outcome: feature.ProbeFailed, Error: "the error", Remedy: "the remedy"})
}

func (f *fixture) plan(m *Member, settling bool) {
	m.Status.Pgregent.Planned = api.PlannedOperation{Kind: "restart", OfLeader: m == f.pg1, Settling: settling}
}
