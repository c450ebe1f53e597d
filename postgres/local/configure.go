package local

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
)

// appliedConfig records what the last Configure wrote.
type appliedConfig struct {
	parameters map[string]string
	items      configItems
	change     *configChange
}

// configChange holds the state of one Configure call.
type configChange struct {
	layout   layout
	settings postgres.Settings
	role     postgres.Role
	up       postgres.Upstream
	altered  map[string]string // settings requested by ALTER SYSTEM
	wanted   string            // digest of the requested configuration
	// prepared holds the recovery parameters of a restore. They are not part of the settings and are never rejected.
	prepared map[string]string
	// autoConf is what postgresql.auto.conf requested after this change last wrote it, or nil before that.
	autoConf map[string]string
	// alteredSince holds the parameters that ALTER SYSTEM has set or reset since altered was read.
	alteredSince map[string]bool
}

// Configure implements postgres.Controller. A reload is enough to follow a new leader, because all supported versions
// reload primary_conninfo, primary_slot_name and restore_command.
//
// Every change takes three steps. A dry run finds settings that would prevent a start. The rest is written and
// reloaded. If the agent can then no longer log in, the last working files are restored. None of this requires a
// working SQL connection, so a setting that breaks the connection can always be corrected.
func (s *Server) Configure(ctx context.Context, settings postgres.Settings, role postgres.Role,
	up postgres.Upstream) (_ postgres.ConfigureResult, err error) {
	defer op.Wrap(&err, "configure")
	if _, err := readMajor(s.cfg.DataDir); err != nil {
		return postgres.ConfigureResult{}, fmt.Errorf("%w: %w", postgres.ErrDataDir, err)
	}
	if role != postgres.RolePrimary && role != postgres.RoleReplica {
		return postgres.ConfigureResult{}, errors.New("invalid role: expected primary or replica")
	}
	s.accounts.setUpstream(up)
	return s.configure(ctx, &configChange{settings: settings, role: role, up: up})
}

func (s *Server) configure(ctx context.Context, c *configChange) (done postgres.ConfigureResult, err error) {
	if c.role == postgres.RoleReplica {
		if c.prepared, err = s.pendingRestoreParameters(ctx, c); err != nil { // before any file is rewritten
			return done, err
		}
	} else if control, err := s.controlOf(s.cfg.DataDir); err == nil && !s.isRunning() {
		if err := checkRecovered(control); err != nil { // the files still hold the recovery parameters
			return done, err
		}
	}
	if err := s.ensureBaseConfig(); err != nil {
		return done, err
	}
	l := s.loadHistory()
	if l.LastWorking == nil {
		l.LastWorking = s.itemsOnDisk(c)
	}
	wanted, invalid, err := s.requestedItems(c)
	if err != nil {
		return done, err
	}
	c.wanted = wanted.digest()
	usable, refused, err := s.validateConfig(ctx, c, wanted)
	if err != nil {
		return done, err
	}
	usable, lockouts, changed, err := s.applyConfig(ctx, c, usable)
	done = postgres.ConfigureResult{Changed: changed, Rejected: s.reportRejected(c, slices.Concat(invalid, refused, lockouts))}
	if err != nil {
		return done, err
	}
	s.mu.Lock()
	s.configured = &appliedConfig{parameters: usable.parameters(), items: usable, change: c}
	s.mu.Unlock()
	return done, nil
}

// validateConfig returns the subset of wanted with which the server would start. Results are cached. Rejected items are retried
// when the same configuration is requested again, because a missing file may exist by now, but not if that would delay
// a start.
func (s *Server) validateConfig(ctx context.Context, c *configChange, wanted configItems) (configItems, []rejectedItem, error) {
	l, key := s.history, c.wanted
	if version := s.accounts.version(); version != s.provenFor && s.isRunning() {
		s.provenFor = version
		// A configuration that locked the agent out may work with the new password.
		l.clearFailures(func(d itemFailure) bool { return d.ConfigDigest != "" })
	}
	if slices.Contains(l.Passed, key) {
		usable, failed := l.withoutFailed(wanted, wanted, nil)
		return usable, failed, nil
	}
	again := s.isRunning() && s.configured != nil && s.configured.change.up == c.up
	if l.Tried == key && !again {
		usable, refused := l.withoutFailed(wanted, l.Usable, l.Refused)
		return usable, refused, nil
	}
	if ran := s.configAfterCrash(c, wanted); ran != nil {
		return ran, nil, nil
	}
	r, err := s.newDryRun(c)
	if err != nil {
		return s.configWithoutDryRun(c, wanted, err)
	}
	defer r.close()
	var why string
	for _, last := range s.fallbacks(c) {
		usable, refused, ok, err := bisectConfig(ctx, last, wanted, r.run)
		if ctx.Err() != nil {
			return nil, nil, fmt.Errorf("preflight check of the settings: %w", err)
		}
		if err != nil {
			return s.configWithoutDryRun(c, wanted, err)
		}
		if !ok {
			why = refused[0].Reason
			continue
		}
		if len(refused) == 0 {
			l.recordPassed(key)
			l.recordPassed(wanted.asPrimary().digest()) // spare a failover the dry run
		} else {
			l.Tried, l.Usable, l.Refused = key, usable, refused
		}
		usable, refused = l.withoutFailed(wanted, usable, refused)
		s.saveHistory()
		return usable, refused, nil
	}
	s.log.WarnContext(ctx, "preflight check failed regardless of the settings; PostgreSQL may not start", "reason", why)
	return wanted, nil, nil
}

// configAfterCrash returns the last working configuration for restarting a crashed primary, or nil if that does not apply.
// Clients are waiting, so untested settings are applied only once the server runs. The exception is changes in files
// that would be overwritten: they exist nowhere else and are tested first.
func (s *Server) configAfterCrash(c *configChange, wanted configItems) configItems {
	l := s.history
	if c.role != postgres.RolePrimary || l.LastWorking == nil || l.StartFailed || s.isRunning() {
		return nil
	}
	if control, err := readControl(s.cfg.DataDir); err != nil || control.State != postgres.ControlInProduction {
		return nil
	}
	ran, onlyCopies := s.lastWorkingConfig(c, wanted)
	if len(onlyCopies) > 0 {
		return nil
	}
	return ran
}

// lastWorkingConfig returns the last working configuration with the current address, and the changed items that exist only in
// files that it would overwrite.
func (s *Server) lastWorkingConfig(c *configChange, wanted configItems) (ran configItems, onlyCopies []string) {
	ran = s.history.LastWorking.withValuesFrom(wanted, "port", "listen_addresses", "cluster_name")
	if c.role == postgres.RolePrimary {
		ran = ran.asPrimary()
	}
	return ran, slices.DeleteFunc(wanted.diff(ran), func(name string) bool {
		return !strings.HasPrefix(name, itemAlterSystem) && !s.isManuallyEdited(c, name)
	})
}

// configWithoutDryRun chooses the configuration when no dry run is possible, for example on a full disk: the last working one, or
// wanted if there is none.
func (s *Server) configWithoutDryRun(c *configChange, wanted configItems, why error) (configItems, []rejectedItem, error) {
	if s.history.LastWorking == nil {
		s.log.Warn("applying settings without a preflight check", "error", why)
		return wanted, nil, nil
	}
	ran, onlyCopies := s.lastWorkingConfig(c, wanted)
	usable := ran.withValuesFrom(wanted, onlyCopies...)
	var refused []rejectedItem
	for _, name := range wanted.diff(usable) {
		refused = append(refused, rejectedItem{name, "the preflight check could not run: " + why.Error()})
	}
	return usable, refused, nil
}

// applyConfig writes the files and reloads a running server. If the agent can then no longer log in, it reverts the
// responsible changes, provided that this restores access.
func (s *Server) applyConfig(ctx context.Context, c *configChange, usable configItems) (effective configItems, refused []rejectedItem, changed bool,
	err error) {
	l := s.history
	install := func(p configItems) error {
		written, err := s.install(c, p)
		s.stale = s.stale || written
		changed = changed || written
		return err
	}
	if !s.isRunning() {
		if unproven := len(usable.diff(l.LastWorking)) > 0; unproven != l.Unproven {
			l.Unproven = unproven
			s.saveHistory()
		}
		err = install(usable)
		s.stale = false // the server reads the files when it starts
		return usable, nil, changed, err
	}
	if s.certificates.TakeChange() {
		s.stale = true
	}
	if s.proven == usable.digest() {
		if err = install(usable); err == nil && s.stale {
			changed, err = true, s.Reload(ctx)
		}
		return usable, nil, changed, err
	}
	l.Unproven = true
	s.saveHistory()
	live := func(ctx context.Context, p configItems) (string, error) {
		if err := install(p); err != nil {
			return "", err
		}
		return s.reloadAndCheckLogin(ctx)
	}
	last := l.LastWorking
	if last == nil {
		last = usable
	}
	effective, refused, ok, err := bisectConfig(ctx, last, usable, live)
	if err != nil || !ok { // no culprit was found, so apply what was requested
		effective, refused = usable, nil
		if errors.Is(err, postgres.ErrNotRunning) {
			err = nil
		}
		err = errors.Join(err, install(usable))
		// A server that is not running reads the files when it starts.
		if gone := s.Reload(context.WithoutCancel(ctx)); !errors.Is(gone, postgres.ErrNotRunning) {
			err = errors.Join(err, gone)
		}
		return effective, refused, true, err
	}
	for _, r := range refused {
		l.recordFailure(r.Item, itemFailure{Value: usable[r.Item], Reason: r.Reason, ConfigDigest: c.wanted})
	}
	s.recordWorking(ctx, effective, false)
	return effective, refused, true, nil
}
