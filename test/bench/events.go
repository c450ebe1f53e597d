package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// logEvent is a line of a daemon's log. Only pgregent logs reason codes; other daemons are measured by probes and
// writer alone.
type logEvent struct {
	At   time.Time `json:"at"`
	Node string    `json:"node"`
	Text string    `json:"text"`
}

var logTimePattern = regexp.MustCompile(`^(\d{4}-\d\d-\d\d [\d:]+,\d{3}) ([A-Z]+): (.*)$`)

// logEvents returns the log lines of all nodes after since, in chronological order.
func (c *cluster) logEvents(since time.Time) []logEvent {
	var all []logEvent
	for _, n := range c.nodes {
		log, _ := os.ReadFile(n.LogFile())
		for line := range strings.Lines(string(log)) {
			m := logTimePattern.FindStringSubmatch(strings.TrimSpace(line))
			if m == nil {
				continue
			}
			at, err := time.ParseInLocation("2006-01-02 15:04:05,000", m[1], time.Local)
			// Log timestamps are truncated to milliseconds, so truncate since as well.
			if err == nil && !at.Before(since.Truncate(time.Millisecond)) {
				all = append(all, logEvent{At: at, Node: n.Name, Text: m[3]})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b logEvent) int { return a.At.Compare(b.At) })
	return all
}

// firstEvent returns the time of the named node's first event that contains all parts, or the zero time. An empty name
// matches any node.
func firstEvent(events []logEvent, name string, parts ...string) time.Time {
	for _, e := range events {
		if name != "" && e.Node != name {
			continue
		}
		if !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(e.Text, p) }) {
			return e.At
		}
	}
	return time.Time{}
}

// firstReasonChange returns the time of the node's first event with a reason code not in usual, or the zero time.
func firstReasonChange(events []logEvent, name string, usual ...string) time.Time {
	for _, e := range events {
		_, reason, ok := strings.Cut(e.Text, " reason=")
		reason, _, _ = strings.Cut(reason, " ")
		if ok && e.Node == name && !slices.Contains(usual, reason) {
			return e.At
		}
	}
	return time.Time{}
}

// phaseEnd is the end of a phase. A zero time means unknown.
type phaseEnd struct {
	phase string
	at    time.Time
}

// addPhases records the durations between began and the successive marks. An unknown mark makes both adjacent phases
// unknown. Logs and probes lag by milliseconds, so a mark that precedes the previous one counts as zero.
func (r *results) addPhases(scenario string, began time.Time, marks ...phaseEnd) {
	last := began
	for _, m := range marks {
		v := m.at.Sub(last).Seconds()
		if m.at.IsZero() || last.IsZero() {
			v = unknownValue()
		} else if v < 0 {
			m.at, v = last, 0
		}
		r.add(scenario, m.phase, kindPhase, "s", v)
		last = m.at
	}
}
