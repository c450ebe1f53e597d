package api

import (
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/problem"
)

// ComparisonPath is the endpoint that returns a Comparison.
const ComparisonPath = "/comparison"

// Comparison is the profile of a member's PostgreSQL server and, for a standby, how it differs from the leader's.
type Comparison struct {
	Member      string            `json:"member"`
	Profile     feature.Profile   `json:"profile,omitzero"`
	Differences []problem.Problem `json:"differences,omitempty"`
	// Error is why the comparison is incomplete or out of date, or "".
	Error string `json:"error,omitempty"`
}
