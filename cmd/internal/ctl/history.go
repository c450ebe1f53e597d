package ctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/ha/admin"
)

func (a *app) historyCommand() *cobra.Command {
	var format string
	var phases bool
	c := a.newReadOnlyCommand("history", "Show the history of leader changes and timelines",
		func(ctx context.Context, s *session) error {
			if phases {
				return s.printRecentOperations(ctx, format)
			}
			t := table{columns: []string{"TL", "LSN", "Reason", "Timestamp", "New Leader"},
				rightAlignedColumns: []string{"TL", "LSN"}}
			for _, l := range s.status.History {
				t.rows = append(t.rows, []any{l.Timeline, uint64(l.LSN), l.Reason, l.Timestamp, l.NewLeader})
			}
			return t.print(a.Out, format, "\t")
		})
	c.Flags().StringVarP(&format, "format", "f", "pretty", "output `format`: "+outputFormats)
	if !a.patronictlMode {
		c.Flags().BoolVar(&phases, "phases", false, "show the members' recent operations and the duration of each phase")
	}
	return c
}

// printRecentOperations prints the recent operations of all reachable members, oldest first.
func (s *session) printRecentOperations(ctx context.Context, format string) error {
	type line struct {
		member string
		admin.Transition
	}
	var all []line
	for _, m := range s.status.Members {
		transitions, err := s.admin.Transitions(ctx, m)
		if response, ok := errors.AsType[*admin.ResponseError](err); ok {
			err = fmt.Errorf("status code %d (Patroni members do not record operations)", response.StatusCode)
		}
		if err != nil {
			fmt.Fprintf(s.app.Err, "warning: cannot read the operations of %s: %v\n", m.Name, err)
			continue
		}
		for _, o := range transitions {
			all = append(all, line{m.Name, o})
		}
	}
	slices.SortStableFunc(all, func(a, b line) int { return a.Began.Compare(b.Began) })
	t := table{columns: []string{"Start", "Member", "Operation", "Seconds", "Phases"},
		rightAlignedColumns: []string{"Seconds"}}
	for _, l := range all {
		var parts []string
		for _, p := range l.Phases {
			parts = append(parts, fmt.Sprintf("%s %.3f", p.Name, time.Duration(p.Took).Seconds()))
		}
		t.rows = append(t.rows, []any{l.Began.UTC().Format("2006-01-02 15:04:05.000"), l.member, l.Kind,
			fmt.Sprintf("%.3f", l.Duration.Seconds()), strings.Join(parts, ", ")})
	}
	return t.print(s.app.Out, format, "\t")
}
