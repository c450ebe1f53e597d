package ctl

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/ha/events"
)

// outage prints the full report of one outage.
func (p page) outage(number int, o events.Outage) {
	fmt.Fprintf(p.out, "\nOutage %d: %s\n", number, outageTitle(o))
	when := formatTime(o.Began) + ", and it goes on"
	if !o.Ended.IsZero() {
		when = formatTime(o.Began) + " to " + o.Ended.Local().Format("15:04:05")
	}
	p.line("When", when)
	p.line("Nobody wrote", "for "+outageDuration(o, p.At))
	p.line(map[bool]string{true: "In between", false: "Not certain"}[o.By == ""], o.Between)
	p.line("Cause", o.Cause)
	p.line("Why "+o.To, o.Why)
	p.line("Lost", o.Loss.Text)
	p.line("Time went", o.Spent)
	p.line(o.From+" since", o.After)
	p.line("Again?", o.Advice)
}

// notes prints the decisions made around an outage.
func (p page) notes(o events.Outage) {
	for _, n := range o.Notes {
		begin := fmt.Sprintf("  %s %s %s: ", n.At.Local().Format("15:04:05.000"), n.Member, n.Reason)
		p.wrap(begin, pageLabel, n.Detail)
	}
}

// outageTitle returns a one-line description of an outage.
func outageTitle(o events.Outage) string {
	switch {
	case o.Kind == events.KindRestart:
		return "restart of PostgreSQL on " + o.From
	case o.By != "":
		return fmt.Sprintf("nobody has taken over from %s, as far as %s knows", o.From, o.By)
	case o.To == "":
		return "nobody has taken over from " + o.From
	case o.From == "":
		return o.Kind + " to " + o.To
	}
	return o.Kind + " from " + o.From + " to " + o.To
}

// outageDuration formats how long the cluster did not accept writes.
func outageDuration(o events.Outage, now time.Time) string {
	end := o.Ended
	if end.IsZero() {
		return formatDuration(now.Sub(o.Began)) + " so far"
	}
	text := formatDuration(end.Sub(o.Began))
	if o.AtMost {
		text += " at most"
	}
	return text
}

// formatTime formats t in the local time zone.
func formatTime(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05 MST") }

// formatDuration formats d with a unit and precision that suit its size.
func formatDuration(d time.Duration) string {
	switch {
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f minutes", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f hours", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}
