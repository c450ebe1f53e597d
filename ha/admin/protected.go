package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/dynconfig"
	"github.com/pgregent/pgregent/internal/format/pyvalue"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/pg/pgsettings"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

const (
	// protectedApplyTimeout is how long the members may take to apply changed protected settings. It allows for the dry run
	// of a server with new libraries.
	protectedApplyTimeout = time.Minute
	protectedPollInterval = 200 * time.Millisecond
)

// ProtectedConfig holds the PostgreSQL settings of the cluster that write access to the DCS cannot change: pg_hba, pg_ident,
// and parameters such as shared_preload_libraries and archive_command. They take precedence over the dynamic
// configuration, and a member's own file takes precedence over them.
//
// Experimental.
type ProtectedConfig struct {
	// Values has the form of the dynamic configuration, with at most postgresql.pg_hba, postgresql.pg_ident,
	// postgresql.parameters and certificate_names. The last is a list of DNS names and IP addresses for which the members'
	// certificates are also valid. Values may contain secrets. It is never nil, and the caller may modify it.
	Values map[string]any
	// Generation increases with every change. It is 0 if the cluster has no protected settings.
	Generation uint64
}

// ProtectedConfigChange is a change of the protected settings.
//
// Experimental.
type ProtectedConfigChange struct {
	// Replace replaces [ProtectedConfig.Values]. A setting whose value is "<redacted>" keeps its value.
	Replace map[string]any
	// Generation is that of the settings from which Replace was made. The change is refused if they have changed since.
	Generation uint64
	Progress   ProgressFunc
}

// ProtectedConfig reads the protected settings from a member, preferably the leader. It needs the admin role.
//
// Experimental.
func (c *Client) ProtectedConfig(ctx context.Context) (ProtectedConfig, error) {
	s, err := c.readStateUnlessMoved(ctx)
	if err != nil {
		return ProtectedConfig{}, err
	}
	view, err := c.readProtected(ctx, s)
	if err != nil {
		return ProtectedConfig{}, err
	}
	return ProtectedConfig{Values: protectedValues(view.PostgreSQL, view.CertificateNames), Generation: view.Generation}, nil
}

// PlanProtectedConfigChange returns what [Client.ChangeProtectedConfig] would do. A member checks the change. The warnings
// name the settings that a member overrides.
//
// Experimental.
func (c *Client) PlanProtectedConfigChange(ctx context.Context, change ProtectedConfigChange) (ConfigPlan, error) {
	s, before, edit, err := c.prepareProtectedEdit(ctx, change)
	if err != nil {
		return ConfigPlan{}, err
	}
	plan := newConfigPlan(protectedValues(before.PostgreSQL, before.CertificateNames),
		protectedValues(edit.PostgreSQL, edit.CertificateNames))
	edit.DryRun = true
	if _, err := c.editProtected(ctx, s, edit, nil); err != nil || len(plan.Diff) == 0 {
		return plan, err
	}
	plan.Steps = []string{"apply these protected settings on all members"}
	plan.Warnings = c.protectedOverrideWarnings(ctx, s, edit.PostgreSQL)
	if before.PostgreSQL.HBA != nil && edit.PostgreSQL.HBA == nil {
		plan.Warnings = append(plan.Warnings, "members that have no other pg_hba return to their original pg_hba.conf")
	}
	return plan, nil
}

// ChangeProtectedConfig changes the protected settings, and waits up to a minute until all running members have applied
// them. Other members get them when they return. It needs the admin role. Progress names the members that reject a
// parameter or need a restart.
//
// The error wraps [ErrInvalid] if a setting is malformed, or if pg_hba would lock out the cluster's own accounts. It wraps
// [ErrRejected] if the members have no cluster key or the generation does not match, and [ErrFailed] if the change is stored
// but a running member has not applied it.
//
// Experimental.
func (c *Client) ChangeProtectedConfig(ctx context.Context, change ProtectedConfigChange) error {
	s, _, edit, err := c.prepareProtectedEdit(ctx, change)
	if err != nil {
		return err
	}
	view, err := c.editProtected(ctx, s, edit, change.Progress)
	if err != nil {
		return err
	}
	return c.awaitProtectedOnAllMembers(ctx, view.Generation, change.Progress)
}

func protectedValues(p protected.PostgreSQL, certificateNames []string) map[string]any {
	text, _ := json.Marshal(map[string]any{"postgresql": p, protected.CertificateNamesKey: certificateNames}) // It consists of strings.
	values, _ := pyvalue.ParseJSONObject(text)
	if section, _ := values["postgresql"].(map[string]any); len(section) == 0 {
		delete(values, "postgresql")
	}
	if len(certificateNames) == 0 {
		delete(values, protected.CertificateNamesKey)
	}
	return values
}

// prepareProtectedEdit reads the cluster and its protected settings, and converts change to a request.
func (c *Client) prepareProtectedEdit(ctx context.Context, change ProtectedConfigChange) (
	s ops.State, before protected.View, edit protected.Edit, err error) {
	if s, err = c.readStateUnlessMoved(ctx); err != nil {
		return s, before, edit, err
	}
	if before, err = c.readProtected(ctx, s); err != nil {
		return s, before, edit, err
	}
	if edit, err = parseProtectedValues(change.Replace, protectedValues(before.PostgreSQL, before.CertificateNames)); err != nil {
		return s, before, edit, newError(ErrInvalid, "%w", err)
	}
	edit.Generation = change.Generation
	return s, before, edit, nil
}

func parseProtectedValues(values, current map[string]any) (e protected.Edit, err error) {
	if values, err = dynconfig.Clone(values); err != nil {
		return e, err
	}
	if values, err = dynconfig.Unredact(values, current); err != nil {
		return e, err
	}
	if e.CertificateNames, err = protected.ParseCertificateNames(values[protected.CertificateNamesKey]); err != nil {
		return e, err
	}
	delete(values, protected.CertificateNamesKey)
	section, isMapping := values["postgresql"].(map[string]any)
	for key, value := range values {
		if key != "postgresql" || !isMapping && value != nil {
			return e, fmt.Errorf("%s is not a protected setting, expected postgresql.pg_hba, postgresql.pg_ident, "+
				"postgresql.parameters or certificate_names", key)
		}
	}
	e.PostgreSQL, err = protected.ParsePostgreSQL(section)
	return e, err
}

func (c *Client) readProtected(ctx context.Context, s ops.State) (protected.View, error) {
	return parseProtectedView(c.callAnyPgregentMember(ctx, s.Cluster, http.MethodPost, protected.Path, nil, nil))
}

func (c *Client) readProtectedFrom(ctx context.Context, m cluster.Member) (protected.View, error) {
	return parseProtectedView(c.callAnyMember(ctx, []cluster.Member{m}, http.MethodPost, protected.Path, nil, nil))
}

func (c *Client) editProtected(ctx context.Context, s ops.State, e protected.Edit, progress ProgressFunc) (protected.View, error) {
	e.Author = c.config.Author
	return parseProtectedView(c.callAnyPgregentMember(ctx, s.Cluster, http.MethodPut, protected.Path, e, progress))
}

func parseProtectedView(text string, err error) (view protected.View, _ error) {
	err = decodeResponse(text, err, &view, "invalid response to "+protected.Path)
	return view, err
}

// protectedOverrideWarnings returns a warning for each member on which some of p would have no effect.
func (c *Client) protectedOverrideWarnings(ctx context.Context, s ops.State, p protected.PostgreSQL) []string {
	names := pgsettings.Names(postgres.Settings{HBA: p.HBA, Ident: p.Ident, Parameters: p.Parameters})
	among := func(others []string) string {
		return strings.Join(slices.DeleteFunc(slices.Clone(names), func(n string) bool { return !slices.Contains(others, n) }), ", ")
	}
	warnings := parallel.Map(s.Members, func(m cluster.Member) (texts []string) {
		if m.Pgregent == "" {
			return []string{m.Name + " runs Patroni, which ignores the protected settings"}
		}
		view, _ := c.readProtectedFrom(ctx, m) // The wait after the change names a member that does not respond.
		if local := among(view.Local); local != "" {
			texts = append(texts, fmt.Sprintf("the configuration file of %s overrides %s; to use the protected "+
				"settings there, remove that from the file and reload", m.Name, local))
		}
		if derived := among(view.Derived); derived != "" && m.Name == s.Leader.Name {
			texts = append(texts, "the settings of the backups override "+derived)
		}
		return texts
	})
	return slices.Concat(warnings...)
}

// overriddenByProtected returns the names of the settings on which a change of the dynamic configuration has no effect because
// of the protected settings, and warnings that say so.
func (c *Client) overriddenByProtected(ctx context.Context, s ops.State, before, after map[string]any) (names, warnings []string) {
	changed := pgsettings.ChangedNames(dynconfig.Parse(before).PostgreSQL, dynconfig.Parse(after).PostgreSQL)
	if _, exists := s.Snapshot.Item(cluster.KeyProtected); !exists || len(changed) == 0 {
		return nil, nil
	}
	view, err := c.readProtected(ctx, s)
	if errors.Is(err, ErrUnauthorized) { // Operators may not read them, nor change the commands and libraries that they usually hold.
		return nil, nil
	} else if err != nil {
		return nil, []string{"cannot tell whether the protected settings override this change: " + err.Error()}
	}
	p := view.PostgreSQL
	own := pgsettings.Names(postgres.Settings{HBA: p.HBA, Ident: p.Ident, Parameters: p.Parameters})
	for _, name := range changed {
		var why string
		switch {
		case slices.Contains(view.Derived, name):
			why = "the settings of the backups override it"
		case slices.Contains(own, name):
			why = "the protected settings override it; change it with pgregent edit-config --protected"
		default:
			continue
		}
		names = append(names, name)
		warnings = append(warnings, fmt.Sprintf("the change of %s has no effect: %s", name, why))
	}
	return names, warnings
}

func isCertificateNamesProblem(p problem.Problem) bool {
	return p.Code == problemcode.ProtectedSettingsNotApplied && p.Subject == protected.CertificateNamesKey
}

// awaitProtectedOnAllMembers waits until every member in the DCS has applied a generation of the protected settings.
func (c *Client) awaitProtectedOnAllMembers(ctx context.Context, generation uint64, progress ProgressFunc) error {
	deadline := time.Now().Add(protectedApplyTimeout)
	// A member publishes a pending restart before it reports the generation, so only a later read of the DCS is sure to have it.
	wasApplied := false
	return c.pollDCSUntil(ctx, protectedPollInterval, func(s ops.State) (bool, error) {
		var lagging []string
		var notes []Progress
		members := withoutPatroni(leaderFirst(s.Cluster))
		for i, result := range c.rest.Poll(ctx, members) {
			m, agent := members[i], result.Status.Pgregent
			isApplied := result.Err == nil && agent != nil && agent.ProtectedGeneration >= generation
			if !isApplied || slices.ContainsFunc(agent.ProblemDetails, isCertificateNamesProblem) {
				lagging = append(lagging, m.Name)
				continue
			}
			for _, p := range agent.ProblemDetails {
				if p.Code == problemcode.SettingsRejected {
					notes = append(notes, Progress{Member: m.Name, Message: m.Name + ": " + p.String(), Warning: true})
				}
			}
			if m.PendingRestart {
				notes = append(notes, Progress{Member: m.Name,
					Message: m.Name + " needs a restart; run pgregent restart --rolling --pending"})
			}
		}
		switch {
		case len(lagging) == 0 && !wasApplied:
			wasApplied = true
		case len(lagging) == 0:
			for _, note := range notes {
				progress.report(note)
			}
			return true, nil
		case time.Now().After(deadline):
			return false, newError(ErrFailed, "the protected settings were changed, but are not in effect on %s; pgregent check "+
				"shows why", strings.Join(lagging, ", "))
		}
		return false, nil
	})
}
