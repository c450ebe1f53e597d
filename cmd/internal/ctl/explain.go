package ctl

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/ha/operation"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/diagnose/inspect"
	"github.com/pgregent/pgregent/internal/diagnose/overview"
	"github.com/pgregent/pgregent/internal/format/humanize"
)

// explainOptions are the options of the explain command.
type explainOptions struct {
	verbose       bool
	showAll       bool
	outageNumber  int
	showDecisions bool // also print the decisions made around the outage
}

// explainCommand returns the command that reports which member is the leader, why, and what outages occurred.
func (a *app) explainCommand() *cobra.Command {
	var o explainOptions
	c := a.newCommandWithMemberArgs("explain", "Explain what is wrong, why the leader was chosen, and past outages", nil)
	c.RunE = func(c *cobra.Command, args []string) error {
		o.showDecisions = c.Flags().Changed("outage")
		name, members := a.splitClusterArg(args)
		s, err := a.openSession(c.Context(), name, (*session).readOrFallBack)
		if err != nil {
			return err
		}
		defer s.close()
		overview, err := inspect.Overview(c.Context(), s.adminConfig, s.status, inspect.OverviewOptions{History: true})
		if err != nil {
			return err
		}
		return s.printExplanation(c.Context(), overview, members, o)
	}
	c.Hidden = a.patronictlMode
	f := c.Flags()
	f.BoolVar(&o.verbose, "verbose", false, "also show consequences, the cluster's guarantees, and the forecast for each member")
	f.BoolVar(&o.showAll, "all", false, "show all outages and events in full")
	f.IntVar(&o.outageNumber, "outage", 1, "show the outage with this `number` and the decisions around it; 1 is the latest")
	return a.withJSONFormatFlag(c)
}

func (s *session) printExplanation(ctx context.Context, o overview.Overview, names []string, how explainOptions) error {
	a := s.app
	for _, name := range names {
		if !slices.ContainsFunc(o.Members, func(m overview.MemberOverview) bool { return m.Name == name }) {
			var all []string
			for _, m := range o.Members {
				all = append(all, m.Name)
			}
			return fmt.Errorf("%s is not a member of the cluster; the members are %s", name, strings.Join(all, ", "))
		}
	}
	whole := o
	if len(names) > 0 {
		o.Members = slices.DeleteFunc(slices.Clone(o.Members), func(m overview.MemberOverview) bool {
			return !slices.Contains(names, m.Name)
		})
		o.Outages = slices.DeleteFunc(o.Outages, func(out incident.Outage) bool {
			return !slices.Contains(names, out.From) && !slices.Contains(names, out.To)
		})
		o.Incidents = slices.DeleteFunc(o.Incidents, func(r incident.Incident) bool {
			return !slices.ContainsFunc(r.Members, func(m string) bool { return slices.Contains(names, m) })
		})
	}
	if how.outageNumber < 1 || how.outageNumber > max(len(o.Outages), 1) {
		return fmt.Errorf("outage %d does not exist; the number of recorded outages is %d", how.outageNumber, len(o.Outages))
	}
	a.jsonResult = o
	a.wrapNotes = true
	if o.Verdict != nil {
		s.adaptFindings(o.Verdict.Findings)
	}
	for i := range o.Outages {
		o.Outages[i].Advice = s.adaptAdvice(o.Outages[i].Advice)
	}
	a.printOverviewVerdict(whole, how.verbose)
	s.printOtherProblems(ctx, whole)
	a.printHeading("Cluster " + o.Scope)
	if how.verbose || o.Severity() == health.SeverityOK { // Otherwise it would repeat a problem.
		a.printLabeledLine("State", o.Summary)
	}
	a.printLeader(o)
	if how.verbose && len(names) == 0 {
		a.printClusterSummary(o)
	} else {
		a.printLabeledLine("Scheduled", o.Scheduled)
	}
	for _, m := range o.Members {
		if m.Name == o.Leader && s.status.RollingRestart.State == operation.StateRunning {
			a.printLabeledLine("Last decision", m.Detail) // It says what the rolling restart is waiting for.
		}
	}
	for _, m := range o.Members {
		published, _ := s.status.Member(m.Name)
		isBusy := m.Task != "" || published.Preparing != ""
		if how.verbose || len(names) > 0 || isBusy {
			a.printMember(m)
		}
	}
	a.printOutages(o, how)
	a.printNonOutageIncidents(o, how.showAll)
	return nil
}

func (a *app) printLeader(o overview.Overview) {
	leader := cmp.Or(o.Leader, "none")
	if !o.Since.IsZero() {
		leader += fmt.Sprintf(", since %s (%s)", formatTime(o.Since), humanize.Duration(o.At.Sub(o.Since)))
	}
	a.printLabeledLine("Leader", leader)
	a.printLabeledLine("Election", o.Why)
}

func (a *app) printClusterSummary(o overview.Overview) {
	a.printLabeledLine("Commits", o.Commits)
	a.printLabeledLine("Leader failure", o.FailoverForecast)
	a.printLabeledLine("Machine loss", o.Survival)
	for _, site := range o.Sites {
		a.printLabeledLine("Site loss", site.Name+": "+site.IfLost)
	}
	a.printLabeledLine("Failsafe mode", o.Failsafe)
	a.printLabeledLine("WAL archive", o.Archive)
	if o.Verdict != nil && o.Verdict.Backups != nil {
		b := o.Verdict.Backups
		a.printLabeledLine("Backups", b.Restorable+", in "+b.Repository)
		a.printLabeledLine("Last backup", b.LastBackup)
		a.printLabeledLine("Last archived", b.LastArchived)
		a.printLabeledLine("Restore test", b.LastTest)
	}
	a.printLabeledLine("Scheduled", o.Scheduled)
}

func (a *app) printMember(m overview.MemberOverview) {
	state := strings.TrimSuffix(m.Role+", "+cmp.Or(m.ReplicationState, m.State), ", ")
	if !m.DownSince.IsZero() {
		state += " since " + formatTime(m.DownSince)
	} else if !m.LastContact.IsZero() {
		state += ", last seen " + formatTime(m.LastContact)
	}
	a.printHeading(m.Name + " (" + state + ")")
	if m.Lag != nil {
		a.printLabeledLine("Lag", fmt.Sprintf("%d bytes", *m.Lag))
	}
	if m.ReplayBacklog > 0 {
		a.printLabeledLine("Replay backlog", fmt.Sprintf("%d MB, which must be replayed before a promotion", m.ReplayBacklog>>20))
	}
	a.printLabeledLine("Progress", memberTask{m.Name, m.Task, m.Progress}.describe(false))
	for _, text := range m.Pending {
		a.printLabeledLine("Pending", text)
	}
	a.printLabeledLine("Candidate", m.Next)
	a.printLabeledLine("If it fails", m.IfLost)
}

// maxPrintedEvents is the number of events printed without --all.
const maxPrintedEvents = 5

// printNonOutageIncidents prints past incidents other than outages.
func (a *app) printNonOutageIncidents(o overview.Overview, all bool) {
	if len(o.Incidents) > 0 {
		a.printHeading("Other events")
	}
	for i, r := range o.Incidents {
		if i == maxPrintedEvents && !all {
			a.printLine("  (%d more; use --all)", len(o.Incidents)-i)
			break
		}
		a.printWrapped("  ", 4, r.Text) // It may begin with a member's name, so it is not capitalized.
	}
}
