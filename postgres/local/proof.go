package local

import (
	"context"
	"strings"
)

// ranWith records p as working. Unless the server was started with p, items that need a restart keep their old values.
func (s *Server) ranWith(ctx context.Context, p parts, started bool) {
	l := s.ledger
	ran := p
	if !started && l.Ran != nil {
		var waiting []string
		for _, name := range p.differ(l.Ran) {
			if s.needsRestart(ctx, name) {
				waiting = append(waiting, name)
			}
		}
		ran = p.taking(l.Ran, waiting...)
	}
	s.proven = p.digest()
	l.Ran, l.Unproven, l.Failed = ran, len(p.differ(ran)) > 0, false
	s.saveLedger()
}

// hasStarted records that the server started with the current configuration.
func (s *Server) hasStarted(ctx context.Context) {
	s.readLedger().forgive(func(d doom) bool { return d.Once })
	if s.configured != nil && (s.ledger.Unproven || s.ledger.Failed || s.ledger.Ran == nil) {
		s.ranWith(ctx, s.configured.parts, true)
	} else if s.configured != nil {
		s.proven = s.configured.parts.digest()
	}
}

// hasFailed records that the server exited during startup. Every item that changed since its last successful run is
// suspected and excluded from now on. If nothing changed, or the start fails without those items too, the settings are
// not the cause. They are all tested again anyway, because a library or certificate may have disappeared.
//
// If the log names a cause that is independent of the settings, the next start uses the same configuration. If that
// fails too, the changed items are excluded only until the server runs.
func (s *Server) hasFailed(why string) {
	if s.configured == nil {
		return
	}
	l := s.readLedger()
	passing := damaged.MatchString(why) || outside.MatchString(why)
	if passing && !l.Failed {
		l.Failed = true
		s.saveLedger()
		return
	}
	l.Passed, l.Tried, l.Failed = nil, "", true
	suspects := s.configured.parts.differ(l.Ran)
	if l.Ran == nil || len(suspects) == 0 {
		l.forgive(func(d doom) bool { return d.Of == "" })
	} else {
		titles := make([]string, len(suspects))
		for i, name := range suspects {
			titles[i] = s.title(name)
		}
		reason := "PostgreSQL ended when it was started after " + strings.Join(titles, ", ") + " had changed"
		if why != "" {
			reason += ": " + why
		}
		for _, name := range suspects {
			l.doomed(name, doom{Value: s.configured.parts[name], Reason: reason, Once: passing})
		}
	}
	s.saveLedger()
}

// backIn reverts the settings that lock the agent out of a newly started server. It reports whether that helped.
func (s *Server) backIn(ctx context.Context) bool {
	s.mu.Lock()
	conf := s.configured
	s.mu.Unlock()
	if conf == nil || !s.readLedger().Unproven {
		return false
	}
	inForce, refused, _, err := s.enforce(ctx, conf.change, conf.parts)
	if err != nil || len(refused) == 0 {
		return false
	}
	s.log.WarnContext(ctx, "settings that shut this program out are taken back", "refused", refused)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.configured = &configured{parameters: inForce.parameters(), parts: inForce, change: conf.change}
	return true
}
