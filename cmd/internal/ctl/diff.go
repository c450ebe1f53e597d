package ctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/aymanbagabas/go-udiff"
	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/pgsettings"
	"github.com/pgregent/pgregent/postgres"
)

// configCommand returns the config command, which previews changes to the dynamic configuration and generates proxy and
// client configuration. patronictl has no equivalent.
func (a *app) configCommand() *cobra.Command {
	c := commandGroup("config", "Preview a configuration change, or generate client and proxy configuration",
		a.configDiffCommand(), a.configHAProxyCommand(), a.configPgBouncerCommand(), a.configDSNCommand())
	c.Hidden = a.patronictlMode
	return c
}

func (a *app) configDiffCommand() *cobra.Command {
	var ch configChanges
	c := &cobra.Command{Use: "diff [CLUSTER]", Args: cobra.MaximumNArgs(1),
		Short: "Show which members a configuration change would reload or restart"}
	ch.addFlags(c)
	c.RunE = func(c *cobra.Command, args []string) error {
		if !ch.hasChanges() {
			return usageError{errors.New("config diff needs a change: use --set, --pg, --apply or --replace")}
		}
		return a.forEachCluster(c.Context(), args, func(s *session) error { return s.printConfigDiff(c.Context(), ch) })
	}
	return a.withJSON(c)
}

// memberPlan is the effect of a configuration change on one member.
type memberPlan struct {
	Member string `json:"member"`
	Role   string `json:"role"`
	pgsettings.Plan
}

func (s *session) printConfigDiff(ctx context.Context, ch configChanges) error {
	a, have := s.app, s.clusterState.Config
	if !have.Present || have.Err != nil {
		return s.errNoConfig()
	}
	before := cloneConfig(have.Raw)
	after, err := ch.applyTo(before, a)
	if err != nil {
		return err
	}
	a.showDiff(FormatYAML(before), FormatYAML(after))
	if err := validateChange(before, after); err != nil {
		return err
	}
	warned := map[string]bool{}
	plans := []memberPlan{}
	for _, m := range s.clusterState.Members {
		server, err := s.fetchParameters(ctx, m)
		if err != nil {
			fmt.Fprintf(a.Err, "warning: cannot read the current parameters of %s: %v\n", m.Name, err)
		}
		var local postgres.Settings
		if m.Name == s.config.Name {
			local = s.config.LocalSettings
		}
		role := cluster.RoleReplica
		if m.Name == s.clusterState.Leader.Name {
			role = cluster.RolePrimary
		}
		p := pgsettings.PlanChange(local, before, after, role, server)
		plans = append(plans, memberPlan{m.Name, role, p})
		for _, w := range p.Warnings {
			if !warned[w] {
				fmt.Fprintln(a.Err, "warning:", w)
			}
			warned[w] = true
		}
		a.printLine("%s (%s): %s", m.Name, role, summarizePlan(p))
		for _, c := range p.Changes {
			why := ""
			if c.Explanation != "" {
				why = " (" + c.Explanation + ")"
			}
			a.printLine("  %s: %s -> %s: %s%s", c.Name, orUnset(c.Old), orUnset(c.New), c.Effect, why)
		}
	}
	a.jsonResult = plans
	return nil
}

func summarizePlan(p pgsettings.Plan) string {
	switch {
	case len(p.Changes) == 0:
		return "no change"
	case p.NeedsRestart:
		return "reload, then a manual restart"
	case p.NeedsReload:
		return "reload"
	}
	return "no reload needed"
}

func orUnset(s string) string {
	if s == "" {
		return "(unset)"
	}
	return strings.ReplaceAll(s, "\n", "; ")
}

// fetchParameters queries a member's PostgreSQL server for its current settings.
func (s *session) fetchParameters(ctx context.Context, m cluster.Member) (map[string]pgsettings.Parameter, error) {
	call, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	leader, _ := s.status.Member(m.Name)
	conn, err := s.connectPostgres(call, leader, s.config.PostgreSQL.Superuser.Username,
		s.config.PostgreSQL.Superuser.Password, "")
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(call)) }()
	rows, err := queryStrings(call, conn, pgsettings.ParametersQuery)
	if err != nil {
		return nil, err
	}
	out := map[string]pgsettings.Parameter{}
	for _, r := range rows {
		out[r[0]] = pgsettings.Parameter{Setting: r[1], Unit: r[2], Type: r[3], Context: r[4], Altered: r[5] == "true"}
	}
	return out, nil
}

// showDiff prints a unified diff of two texts, in color on a terminal.
func (a *app) showDiff(before, after string) {
	terminated := func(text string) string { return strings.TrimRight(text, "\n") + "\n" }
	for l := range strings.Lines(udiff.Unified("", "", terminated(before), terminated(after))) {
		l = strings.TrimSuffix(l, "\n")
		switch {
		case strings.HasPrefix(l, "+"):
			l = a.colorize(green, l)
		case strings.HasPrefix(l, "-"):
			l = a.colorize(red, l)
		}
		fmt.Fprintln(a.Out, l)
	}
}
