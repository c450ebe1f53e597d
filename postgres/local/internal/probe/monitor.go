package probe

import (
	"sync"

	"github.com/pgregent/pgregent/postgres/local/internal/component"
	"github.com/pgregent/pgregent/postgres/local/internal/indicators"
	"github.com/pgregent/pgregent/postgres/local/internal/verify"
)

// monitor holds the state that lasts from one probe, profile or sample to the next.
type monitor struct {
	component.Core
	*indicators.Sampler
	*verify.Verifier

	databaseScans     map[string]dependencyScan // used only by Profile, whose calls do not overlap
	examiningCommands sync.Mutex                // held by findBrokenCommands
}

// Attach adds probes, profiles, inspections, indicators and the verification of the data to a server.
func Attach(c component.Core, f *component.Features) {
	m := &monitor{Core: c, Verifier: verify.New(c)}
	m.Sampler = indicators.New(indicators.Config{Now: c.Now, UnverifiedChecksumFailure: m.unverifiedChecksumFailure}, c.Programs, c.Client)
	f.Monitor = m
	f.Probe = m
	f.Profile = m
	f.Inspect = m
	f.Verify = m
}
