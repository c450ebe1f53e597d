package ctl

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/rest"
)

// explainOptions are the options of the explain command.
type explainOptions struct {
	format string
	all    bool
	outage int
	notes  bool // also print the decisions made around the outage
}

// explain returns the command that reports which member is the leader, why, and what outages occurred.
func (a *app) explain() *cobra.Command {
	var o explainOptions
	c := a.onMembers("explain", "Say why the leader leads and the others do not, what happened, and what would", nil)
	c.RunE = func(c *cobra.Command, args []string) error {
		o.notes = c.Flags().Changed("outage")
		name, members := a.splitClusterArg(args)
		s, err := a.newSession(name)
		if err != nil {
			return err
		}
		over, err := s.fetchOverview(c.Context())
		if err != nil {
			return err
		}
		return a.printExplanation(over, members, o)
	}
	c.Hidden = a.classic
	f := c.Flags()
	f.StringVarP(&o.format, "format", "f", "pretty", "output `format`: pretty, json")
	f.BoolVar(&o.all, "all", false, "tell of all outages, not of the last one alone")
	f.IntVar(&o.outage, "outage", 1, "tell of the outage with this `number`, and of the decisions around it; 1 is the last one")
	return c
}

// fetchOverview returns the cluster overview, including events. If the DCS is unreachable, the overview comes from the
// member that the configuration file describes.
func (s *session) fetchOverview(ctx context.Context) (o rest.Overview, err error) {
	if err = s.openReadOnly(ctx); err != nil {
		return o, err
	}
	defer s.close()
	return s.overview(ctx, true)
}

func (a *app) printExplanation(o rest.Overview, names []string, how explainOptions) error {
	for _, name := range names {
		if !slices.ContainsFunc(o.Members, func(m rest.MemberOverview) bool { return m.Name == name }) {
			var all []string
			for _, m := range o.Members {
				all = append(all, m.Name)
			}
			return fmt.Errorf("%s is not a member of the cluster now: %s are. %s", name, strings.Join(all, ", "), o.Summary)
		}
	}
	if len(names) > 0 {
		o.Members = slices.DeleteFunc(o.Members, func(m rest.MemberOverview) bool {
			return !slices.Contains(names, m.Name)
		})
		o.Outages = slices.DeleteFunc(o.Outages, func(out events.Outage) bool {
			return !slices.Contains(names, out.From) && !slices.Contains(names, out.To)
		})
		o.Remarks = slices.DeleteFunc(o.Remarks, func(r events.Remark) bool {
			return !slices.ContainsFunc(r.Members, func(m string) bool { return slices.Contains(names, m) })
		})
	}
	if how.outage < 1 || how.outage > max(len(o.Outages), 1) {
		return fmt.Errorf("there is no outage %d: %d are remembered", how.outage, len(o.Outages))
	}
	p := page{a.Out, o}
	switch how.format {
	case "json":
		b, err := json.MarshalIndent(o, "", "  ")
		if err != nil {
			return err
		}
		a.printLine("%s", b)
		return nil
	case "pretty":
	default:
		return usageError{fmt.Errorf("there is no format %q: pretty, json", how.format)}
	}
	p.leader()
	if len(names) == 0 {
		p.cluster()
	}
	for _, m := range o.Members {
		p.member(m)
	}
	p.problems()
	p.outages(how)
	return nil
}

// page formats an overview as text. The explanations themselves come from the overview.
type page struct {
	out io.Writer
	rest.Overview
}

const (
	pageWidth = 110
	pageLabel = 17
)

// line prints a labeled text, unless the text is empty.
func (p page) line(word, text string) {
	if text != "" {
		p.wrap(fmt.Sprintf("  %-*s", pageLabel-2, word+":"), pageLabel, text)
	}
}

// wrap prints begin followed by text, wrapped at pageWidth. Continuation lines are indented to column.
func (p page) wrap(begin string, column int, text string) {
	line := begin
	for word := range strings.FieldsSeq(text) {
		if len(line)+len(word) > pageWidth && strings.TrimSpace(line) != "" {
			fmt.Fprintln(p.out, strings.TrimRight(line, " "))
			line = strings.Repeat(" ", column)
		}
		line += word + " "
	}
	fmt.Fprintln(p.out, strings.TrimRight(line, " "))
}

func (p page) leader() {
	p.wrap("", 0, p.Summary+".")
	if !p.Since.IsZero() {
		p.line("Leads since", fmt.Sprintf("%s, for %s", formatTime(p.Since), formatDuration(p.At.Sub(p.Since))))
	}
	p.line("Why "+p.Leader, p.Why)
}

func (p page) cluster() {
	p.line("Commits", p.Commits)
	p.line("Lost leader", p.LostLeader)
	p.line("Failsafe mode", p.Failsafe)
	p.line("Archive", p.Archive)
	p.line("Scheduled", p.Scheduled)
}

func (p page) member(m rest.MemberOverview) {
	state := strings.TrimSuffix(m.Role+", "+m.State, ", ")
	if !m.LastContact.IsZero() {
		state += " since " + formatTime(m.LastContact)
	}
	if m.Lag != nil {
		state += fmt.Sprintf(", %d bytes behind", *m.Lag)
	}
	fmt.Fprintf(p.out, "\n%s (%s)\n", m.Name, state)
	for _, text := range m.Due {
		p.wrap("  ", 4, strings.ToUpper(text[:1])+text[1:]+".")
	}
	if m.Next != "" {
		p.wrap("  ", 4, m.Name+" "+m.Next+".")
	}
	if m.IfLost != "" {
		p.wrap("  ", 4, "If "+m.Name+" is lost now, "+m.IfLost+".")
	}
}

// problems prints each distinct problem once, with the members that report it.
func (p page) problems() {
	var all []string
	of := map[string][]string{}
	for _, m := range p.Members {
		for _, problem := range m.Problems {
			if of[problem] == nil {
				all = append(all, problem)
			}
			of[problem] = append(of[problem], m.Name)
		}
	}
	for _, problem := range all {
		p.wrap("\n", 2, "Problem on "+strings.Join(of[problem], ", ")+": "+problem)
	}
}

// maxWarnings is the number of warnings printed without --all.
const maxWarnings = 5

func (p page) outages(how explainOptions) {
	if len(p.Outages) == 0 {
		fmt.Fprintln(p.out, "\nNo outage is remembered.")
	}
	for i, o := range p.Outages {
		if how.all || i+1 == how.outage {
			p.outage(i+1, o)
			if how.notes {
				p.notes(o)
			}
		}
	}
	if !how.all && len(p.Outages) > 1 {
		fmt.Fprintln(p.out, "\nOther outages (--outage N tells of one, --all of all)")
		for i, o := range p.Outages {
			if i+1 != how.outage {
				fmt.Fprintf(p.out, "  %3d  %s  %s, %s\n", i+1, formatTime(o.Began), outageTitle(o), outageDuration(o, p.At))
			}
		}
	}
	if len(p.MissingEvents) > 0 {
		p.wrap("\n", 0, "Not everybody tells what they remember, so something may be missing here: nothing comes from "+
			strings.Join(p.MissingEvents, ", ")+".")
	}
	if len(p.Remarks) > 0 {
		fmt.Fprintln(p.out)
	}
	for i, r := range p.Remarks {
		if i == maxWarnings && !how.all {
			fmt.Fprintf(p.out, "(%d more: --all)\n", len(p.Remarks)-i)
			break
		}
		p.wrap("", 2, strings.ToUpper(r.Text[:1])+r.Text[1:]+".")
	}
}
