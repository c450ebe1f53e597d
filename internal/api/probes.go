package api

import (
	"slices"

	"github.com/pgregent/pgregent/postgres"
)

// ProbesPath is the endpoint that returns Probes.
const ProbesPath = "/probes"

// The probes that the agent runs in addition to those of PostgreSQL.
const (
	ProbeState   postgres.ProbeKind = "state"    // a durable write to the state directory
	ProbeGuard   postgres.ProbeKind = "guard"    // a request to the guard
	ProbeAPI     postgres.ProbeKind = "api"      // a request to the REST API of the target member
	ProbeDCSPeer postgres.ProbeKind = "dcs_peer" // a connection to the DCS server on the target member or witness
	ProbeRoute   postgres.ProbeKind = "route"    // the CheckRoute function of the target callback
)

// Probes holds the results of the tests that a member runs on request.
type Probes struct {
	Member  string                 `json:"member"`
	Results []postgres.ProbeResult `json:"results"`
}

// Unreachable returns the members whose REST API or DCS server could not be reached.
func (p Probes) Unreachable() (names []string) {
	for _, r := range p.Results {
		isLink := r.Kind == ProbeAPI || r.Kind == ProbeDCSPeer
		if isLink && r.Outcome == postgres.ProbeFailed && !slices.Contains(names, r.Target) {
			names = append(names, r.Target)
		}
	}
	return names
}
