package ctl

import (
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/diagnose/overview"
	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// printOutages prints the selected outages in full and lists the others.
func (a *app) printOutages(o overview.Overview, how explainOptions) {
	if len(o.Outages) == 0 {
		a.printLine("\nNo outages are recorded.")
	}
	for i, outage := range o.Outages {
		if how.showAll || i+1 == how.outageNumber {
			a.printOutage(i+1, outage, o.At)
			if how.showDecisions {
				a.printOutageDecisions(outage)
			}
		}
	}
	if !how.showAll && len(o.Outages) > 1 {
		a.printHeading("Other outages (use --outage N or --all for details)")
		for i, outage := range o.Outages {
			if i+1 != how.outageNumber {
				a.printLine("  %3d  %s  %s, no primary for %s", i+1, formatTime(outage.Began), outageTitle(outage),
					outageDuration(outage, o.At))
			}
		}
	}
	if len(o.MissingEvents) > 0 {
		a.printLine("")
		a.printWrapped("", 0, "The history may be incomplete: no event log is available from "+
			strings.Join(o.MissingEvents, ", ")+".")
	}
}

// printOutage prints the full report of one outage.
func (a *app) printOutage(number int, o incident.Outage, now time.Time) {
	a.printHeading(fmt.Sprintf("Outage %d: %s", number, outageTitle(o)))
	when := "after " + formatTime(o.Began)
	if !o.Ended.IsZero() {
		when = "between " + formatTime(o.Began) + " and " + o.Ended.Local().Format("15:04:05")
	}
	a.printLabeledLine("Time", when)
	a.printLabeledLine("No primary", outageDuration(o, now))
	a.printLabeledLine("Commits", o.Commits)
	a.printLabeledLine("Cause", o.Cause)
	a.printLabeledLine("Data loss", o.Loss.Text)
	a.printLabeledLine("Uncertainty", o.Caveat)
	a.printLabeledLine("Election", o.Why)
	a.printLabeledLine("Afterward", o.After)
	a.printLabeledLine("Advice", o.Advice)
}

// printOutageDecisions prints the decisions made around an outage.
func (a *app) printOutageDecisions(o incident.Outage) {
	for _, n := range o.Decisions {
		prefix := fmt.Sprintf("  %s %s %s: ", n.At.Local().Format("15:04:05.000"), n.Member, n.Reason)
		a.printWrapped(prefix, labeledTextIndent, n.Detail)
	}
}

// outageTitle returns a one-line description of an outage.
func outageTitle(o incident.Outage) string {
	switch {
	case o.Kind == incident.KindRestart:
		return "restart of PostgreSQL on " + o.From
	case o.Kind == incident.KindFence:
		return o.From + " was fenced, and resumed"
	case o.Kind == incident.KindRestore && o.Reason == eventlog.ReasonRestoring:
		return "restore in place"
	case o.Kind == incident.KindRestore:
		return "restore of a backup on " + o.To
	case o.To == "":
		return "no primary recorded after " + o.From
	case o.Kind == incident.KindUnknown && o.From == o.To:
		return "interruption on " + o.From
	case o.Kind == incident.KindUnknown:
		return "change of primary from " + o.From + " to " + o.To
	}
	return o.Kind + " from " + o.From + " to " + o.To
}

// outageDuration formats the upper bound of the time for which the cluster had no primary.
func outageDuration(o incident.Outage, now time.Time) string {
	if o.Ended.IsZero() {
		return "at most " + humanize.Duration(now.Sub(o.Began)) + " so far"
	}
	return "at most " + humanize.Duration(o.Ended.Sub(o.Began))
}

// formatTime formats t in the local time zone.
func formatTime(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05 MST") }
