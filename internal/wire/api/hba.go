package api

import "github.com/pgregent/pgregent/internal/pg/pghba"

// HBAPath is the endpoint that returns HBARules.
const HBAPath = "/hba-rules"

// HBARules are the rules of a member's pg_hba.conf that apply to TCP connections.
type HBARules struct {
	Member string `json:"member"`
	// Versions holds the rules of each version of the file that may be in effect.
	Versions [][]pghba.Rule `json:"versions"`
}
