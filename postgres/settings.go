package postgres

import "maps"

// Settings is the part of the configuration that may change while the server runs: the local file merged with the
// dynamic configuration (reference section 4.1).
type Settings struct {
	Parameters   map[string]string // postgresql.parameters, effective
	HBA          []string          // pg_hba.conf lines; nil: leave the file alone
	Ident        []string
	RecoveryConf map[string]string
	UseSlots     bool
	Slots        SlotSettings
	UseRewind    bool
	NoRewind     bool    // in local settings: do not rewind, whatever the dynamic configuration says
	Methods      Methods // how replicas get their data; see Source.Methods
	// ClientsOut lets in nobody but the accounts of the cluster itself, by what pg_hba.conf asks of them. Sessions that
	// are open go on.
	ClientsOut bool
	// Roles is what applies in one role only (reference section 5.20), by the names primary, replica, standby_leader.
	// The loop resolves it with For; a Controller gets Settings without it.
	Roles map[string]RoleSettings
}

// RoleSettings is what differs in one role: `parameters_ROLE`, `pg_hba_ROLE`, `pg_ident_ROLE`.
type RoleSettings struct {
	Parameters   map[string]string // over Settings.Parameters; the protected ones have no effect
	HBA, Ident   []string          // in the place of Settings.HBA and Settings.Ident; nil: those
	RecoveryConf map[string]string // over Settings.RecoveryConf
}

// For returns the settings as they are in the role (reference section 5.20), without Roles.
func (s Settings) For(role string) Settings {
	r, ok := s.Roles[role]
	s.Roles = nil
	if !ok {
		return s
	}
	s.Parameters = maps.Clone(s.Parameters)
	if s.Parameters == nil {
		s.Parameters = map[string]string{}
	}
	for name, value := range r.Parameters {
		if p, fixed := ProtectedParameter(name); !fixed || p.FileOnly {
			s.Parameters[name] = value
		}
	}
	if len(r.RecoveryConf) > 0 {
		all := maps.Clone(r.RecoveryConf)
		for name, value := range s.RecoveryConf {
			if _, ok := all[name]; !ok {
				all[name] = value
			}
		}
		s.RecoveryConf = all
	}
	if r.HBA != nil {
		s.HBA = r.HBA
	}
	if r.Ident != nil {
		s.Ident = r.Ident
	}
	return s
}
