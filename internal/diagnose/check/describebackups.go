package check

import (
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/postgres/backup"
)

// describeBackups summarizes the state of the backups for check, list and the status page.
func describeBackups(s backup.Status, now time.Time) *health.Backups {
	const unknown, none = "unknown", "none"
	if s.ObservedAt.IsZero() || s.Fault == backup.FaultEmptied { // Only the leader's mount may be missing.
		return &health.Backups{Repository: printable(s.Repository), Restorable: "the restorable range is unknown",
			LastBackup: unknown, LastArchived: unknown, LastTest: unknown}
	}
	if s.Unconfirmed || !isCurrent(s, now) {
		unconfirmed := "unconfirmed (the repository was last read " + describeAge(s.ObservedAt, now) + ")"
		return &health.Backups{Repository: printable(s.Repository), Restorable: unconfirmed, LastBackup: unknown,
			LastArchived: unknown, LastTest: unknown}
	}
	b := &health.Backups{Repository: printable(s.Repository), Restorable: describeRanges(rangesOfCurrentHistory(s)),
		LastBackup: none, LastArchived: none, LastTest: none}
	if latest, exists := s.LatestUsable(); exists {
		b.LastBackup = fmt.Sprintf("%s (%s, %s)", describeAge(latest.StoppedAt, now), printable(latest.Label),
			humanize.Bytes(uint64(max(latest.Size, 0))))
	}
	if !s.ArchivedAt.IsZero() {
		b.LastArchived = fmt.Sprintf("%s (the repository was read %s)", describeAge(s.ArchivedAt, now), describeAge(s.ObservedAt, now))
	}
	switch test := s.LastTest; {
	case test == nil:
	case len(test.Failures) > 0:
		b.LastTest = "failed " + describeAge(test.EndedAt, now)
	case s.Untested:
		b.LastTest = "none that covers the present (the last one passed " + describeAge(test.EndedAt, now) + ")"
	default:
		b.LastTest = "passed " + describeAge(test.EndedAt, now) + ", with a recovery time of " + humanize.Duration(test.RecoveryTime)
	}
	return b
}

// describeRanges names the latest range. It mentions the earlier ones separately, because the times
// between them cannot be restored.
func describeRanges(ranges []backup.Range) string {
	if len(ranges) == 0 {
		return "nothing is restorable"
	}
	latest := ranges[len(ranges)-1]
	text := "restorable from " + formatUTC(latest.From) + " to " + formatUTC(latest.To)
	if len(ranges) > 1 {
		text += ", and with gaps back to " + formatUTC(ranges[0].From)
	}
	return text
}

func describeAge(t, now time.Time) string { return humanize.Duration(max(now.Sub(t), 0)) + " ago" }

func formatUTC(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") }

// maxQuotedLength is the number of characters of a foreign text that a finding repeats.
const maxQuotedLength = 300

// printable shortens a text from the DCS or a repository, and replaces the characters with which it could control a terminal or
// pose as a command in a remedy.
func printable(text string) string {
	text = oneLine(strings.Map(func(r rune) rune {
		switch {
		case r == '`':
			return '\''
		case !unicode.IsPrint(r):
			return ' '
		}
		return r
	}, text))
	if characters := []rune(text); len(characters) > maxQuotedLength {
		return string(characters[:maxQuotedLength]) + "..."
	}
	return text
}

func printableList(texts []string) string {
	var all []string
	for _, text := range texts {
		all = append(all, printable(text))
	}
	return abbreviateList(all)
}
