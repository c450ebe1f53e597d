package local

import (
	"context"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/serverlog"
)

// recordWorking records p as working. Unless the server was started with p, items that need a restart keep their old values.
func (s *Server) recordWorking(ctx context.Context, p configItems, started bool) {
	l := s.history
	ran := p
	if !started && l.LastWorking != nil {
		var waiting []string
		for _, name := range p.diff(l.LastWorking) {
			if s.needsRestart(ctx, name) {
				waiting = append(waiting, name)
			}
		}
		ran = p.withValuesFrom(l.LastWorking, waiting...)
	}
	s.proven = p.digest()
	l.LastWorking, l.Unproven, l.StartFailed = ran, len(p.diff(ran)) > 0, false
	s.saveHistory()
}

// recordStart records that the server started with the current configuration.
func (s *Server) recordStart(ctx context.Context) {
	s.loadHistory().clearFailures(func(d itemFailure) bool { return d.Transient })
	if s.configured != nil && (s.history.Unproven || s.history.StartFailed || s.history.LastWorking == nil) {
		s.recordWorking(ctx, s.configured.items, true)
	} else if s.configured != nil {
		s.proven = s.configured.items.digest()
	}
}

// recordStartFailure records that the server exited during startup. Every item that changed since its last successful run is
// suspected and excluded from now on. If nothing changed, or the start fails without those items too, the settings are
// not the cause. They are all tested again anyway, because a library or certificate may have disappeared.
//
// If the log names a cause that is independent of the settings, the next start uses the same configuration. If that
// fails too, the changed items are excluded only until the server runs.
func (s *Server) recordStartFailure(why string) {
	if s.configured == nil {
		return
	}
	l := s.loadHistory()
	passing := serverlog.IsDataDamage(why) || serverlog.IsEnvironmental(why)
	if passing && !l.StartFailed {
		l.StartFailed = true
		s.saveHistory()
		return
	}
	l.Passed, l.Tried, l.StartFailed = nil, "", true
	suspects := narrowSuspects(s.configured.items.diff(l.LastWorking), why)
	if l.LastWorking == nil || len(suspects) == 0 {
		l.clearFailures(func(d itemFailure) bool { return d.ConfigDigest == "" })
	} else {
		titles := make([]string, len(suspects))
		for i, name := range suspects {
			titles[i] = s.displayName(name)
		}
		reason := "PostgreSQL failed to start after a change to " + strings.Join(titles, ", ")
		if why != "" {
			reason += ": " + why
		}
		for _, name := range suspects {
			l.recordFailure(name, itemFailure{Value: s.configured.items[name], Reason: reason, Transient: passing})
		}
	}
	s.saveHistory()
}

// narrowSuspects removes the changed items that cannot have caused a failed start, given the logged reason.
func narrowSuspects(changed []string, why string) []string {
	if !strings.Contains(why, "could not restore file") {
		return changed
	}
	return slices.DeleteFunc(changed, func(name string) bool { return !strings.HasSuffix(name, "restore_command") })
}

// revertLockout reverts the settings that lock the agent out of a newly started server. It reports whether that helped.
func (s *Server) revertLockout(ctx context.Context) bool {
	s.mu.Lock()
	conf := s.configured
	s.mu.Unlock()
	if conf == nil || !s.loadHistory().Unproven {
		return false
	}
	effective, refused, _, err := s.applyConfig(ctx, conf.change, conf.items)
	if err != nil || len(refused) == 0 {
		return false
	}
	s.log.WarnContext(ctx, "reverted settings that prevent the agent from logging in", "settings", refused)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.configured = &appliedConfig{parameters: effective.parameters(), items: effective, change: conf.change}
	return true
}
