package ctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/agent"
)

// whatIf returns the command that forecasts the effect of losing members.
func (a *app) whatIf() *cobra.Command {
	var lost []string
	var format string
	c := a.onClusterReadOnly("whatif", "Say who would lead if members were lost, how soon, and what would be lost with them",
		func(ctx context.Context, s *session) error { return s.whatIf(ctx, lost, format) })
	c.Hidden = a.classic
	c.Flags().StringArrayVar(&lost, "lost", nil,
		"`members` that are lost at the same moment, separated by commas, and store for the store; again for another case. By default each member alone")
	c.Flags().StringVarP(&format, "format", "f", "pretty", "output `format`: "+formats)
	return c
}

func (s *session) whatIf(ctx context.Context, cases []string, format string) error {
	if len(s.state.Members) == 0 {
		return fmt.Errorf("the cluster %s has no members: is that its name?", s.config.Scope)
	}
	if len(cases) == 0 {
		cases = namesOf(s.state.Members)
	}
	answers := s.fetchStatuses(ctx, s.state.Members)
	for _, a := range answers {
		if errors.Is(a.Err, rest.ErrNoStatus) {
			return fmt.Errorf("%s does not tell how it is, so nothing can be foretold: %w; see ctl.authentication", a.Member,
				a.Err)
		}
	}
	t := table{columns: []string{"Lost", "Leader", "Outage", "Writes", "Commits", "Why", "Remedies"},
		right: []string{"Outage"}}
	list := func(all []string, between string) any {
		if format == "pretty" || format == "tsv" {
			return strings.Join(all, between)
		}
		each := make([]any, len(all))
		for i, one := range all {
			each[i] = one
		}
		return each
	}
	var more []string
	for _, lost := range cases {
		f, err := agent.WhatIf(s.snap, answers, s.lostInCase(lost)...)
		if err != nil {
			return err
		}
		var outage any
		if f.Writes {
			outage = f.Outage.Seconds()
		} else {
			more = append(more, fmt.Sprintf(" Without %s: %s", strings.Join(f.Lost, ", "), f.Why))
		}
		if len(f.Remedies) > 0 {
			more = append(more, "   What would help: "+strings.Join(f.Remedies, "; or "))
		}
		t.rows = append(t.rows, []any{list(f.Lost, ", "), f.Leader, outage, f.Writes, commitsAfter(f), f.Why, list(f.Remedies, "; ")})
	}
	if format != "pretty" {
		return t.print(s.app.Out, format, "\t")
	}
	t.columns = t.columns[:5] // the long columns are printed below the table
	for i, row := range t.rows {
		t.rows[i] = []any{row[0], row[1], "for good", "no", row[4]}
		if row[2] != nil {
			t.rows[i][2], t.rows[i][3] = fmt.Sprintf("%v s", row[2]), "yes"
		}
	}
	t.pretty(s.app.Out, false)
	for _, line := range more {
		fmt.Fprintln(s.app.Out, line)
	}
	return nil
}

// lostInCase returns the members named in one --lost case, plus the DCS if it is already unreachable.
func (s *session) lostInCase(lost string) []string {
	all := strings.Split(lost, ",")
	if s.cached != nil && s.cached.Stale {
		all = append(all, agent.LostStore)
	}
	return all
}

// commitsAfter describes which commits may be lost.
func commitsAfter(f agent.Forecast) string {
	switch {
	case f.Leader == "":
		return ""
	case !f.Loses:
		return "none is lost"
	}
	return fmt.Sprintf("what has not reached %s is lost: %d bytes of WAL now", f.Leader, f.Lacks)
}
