package ctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/aymanbagabas/go-udiff"
	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/diagnose/inspect"
)

// configCommand returns the config command, which previews changes to the dynamic configuration and generates proxy and
// client configuration. patronictl has no equivalent.
func (a *app) configCommand() *cobra.Command {
	c := commandGroup("config", "Preview a configuration change, or generate client and proxy configuration",
		a.configDiffCommand(), a.configClientCommand(), a.configDSNCommand(), a.configHAProxyCommand())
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
	return a.withJSONFormatFlag(c)
}

func (s *session) printConfigDiff(ctx context.Context, ch configChanges) error {
	a, have := s.app, s.status.DynamicConfig()
	if have.Version == dcs.Absent || have.Unreadable {
		return s.errNoConfig()
	}
	after, err := ch.applyTo(have.Values, a)
	if err != nil {
		return err
	}
	a.showDiff(FormatYAML(have.Values), FormatYAML(after))
	plan, err := s.admin.PlanConfigChange(ctx, admin.ConfigChange{Replace: after, IfVersion: have.Version})
	if err != nil {
		return err
	}
	members := inspect.PlanMembers(ctx, s.status.Members, plan,
		inspect.ConfigPlanOptions{LocalSettings: s.localMemberSettings(), Query: s.queryParameters})
	warned := map[string]bool{}
	for _, m := range members {
		if m.QueryErr != nil {
			fmt.Fprintf(a.Err, "warning: cannot read the current parameters of %s: %v\n", m.Member, m.QueryErr)
		}
		for _, w := range m.Warnings {
			if !warned[w] {
				fmt.Fprintln(a.Err, "warning:", w)
			}
			warned[w] = true
		}
		a.printLine("%s (%s): %s", m.Member, m.Role, summarizePlan(m))
		for _, c := range m.Changes {
			why := ""
			if c.Explanation != "" {
				why = " (" + c.Explanation + ")"
			}
			a.printLine("  %s: %s -> %s: %s%s", c.Name, orUnset(c.Old), orUnset(c.New), c.Effect, why)
		}
	}
	a.jsonResult = members
	return nil
}

func summarizePlan(p inspect.MemberConfigPlan) string {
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
