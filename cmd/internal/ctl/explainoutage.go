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
				a.printLine("  %3d  %s  %s, %s", i+1, formatTime(outage.Began), outageTitle(outage),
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
	when := formatTime(o.Began) + ", ongoing"
	if !o.Ended.IsZero() {
		when = formatTime(o.Began) + " to " + o.Ended.Local().Format("15:04:05")
	}
	a.printLabeledLine("Time", when)
	a.printLabeledLine("Duration", outageDuration(o, now))
	a.printLabeledLine("Cause", o.Cause)
	a.printLabeledLine("Data loss", o.Loss.Text)
	a.printLabeledLine("Uncertainty", o.Caveat)
	a.printLabeledLine("Election", o.Why)
	a.printLabeledLine("Phases", o.PhaseSummary)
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
	case o.Kind == incident.KindRestore && o.Reason == eventlog.ReasonRestoring:
		return "restore in place"
	case o.Kind == incident.KindRestore:
		return "restore of a backup on " + o.To
	case o.By != "":
		return fmt.Sprintf("no new leader after %s, according to %s", o.From, o.By)
	case o.To == "":
		return "no new leader after " + o.From
	case o.From == "":
		return o.Kind + " to " + o.To
	}
	return o.Kind + " from " + o.From + " to " + o.To
}

// outageDuration formats how long the cluster did not accept writes.
func outageDuration(o incident.Outage, now time.Time) string {
	text := humanize.Duration(o.Ended.Sub(o.Began))
	if o.Ended.IsZero() {
		text = humanize.Duration(now.Sub(o.Began)) + " so far"
	}
	if o.AtMost {
		text = "at most " + text
	}
	return text
}

// formatTime formats t in the local time zone.
func formatTime(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05 MST") }
