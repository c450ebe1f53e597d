package protected

import (
	"github.com/pgregent/pgregent/internal/pgsettings"
	"github.com/pgregent/pgregent/postgres"
)

// PostgreSQL is the part of the settings that an operator edits directly. It has the form of the section postgresql of the
// dynamic configuration.
type PostgreSQL struct {
	HBA        []string          `json:"pg_hba,omitempty"`
	Ident      []string          `json:"pg_ident,omitempty"`
	Parameters map[string]string `json:"parameters,omitempty"`
}

// PostgreSQL returns the part of s that an operator edits directly.
func (s Settings) PostgreSQL() PostgreSQL {
	return PostgreSQL{HBA: s.HBA, Ident: s.Ident, Parameters: s.Parameters}
}

// overlay returns what s and the settings derived from it mean for PostgreSQL.
func (s Settings) overlay(derived postgres.Settings) pgsettings.Overlay {
	own := postgres.Settings{HBA: s.HBA, Ident: s.Ident, Parameters: s.Parameters}
	return pgsettings.Overlay{Generation: s.Generation, Settings: pgsettings.Stack(own, derived)}
}
