package component

import (
	"log/slog"
	"maps"
	"strings"
	"time"
)

// OmitEmptyAttrs returns the key-value pairs whose value is not the empty string.
func OmitEmptyAttrs(pairs ...any) []any {
	kept := make([]any, 0, len(pairs))
	for i := 0; i+1 < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			kept = append(kept, pairs[i], pairs[i+1])
		}
	}
	return kept
}

// OneLine joins the lines of text with semicolons.
func OneLine(text string) string { return strings.ReplaceAll(text, "\n", "; ") }

// LogRepeatInterval is the minimum time between two warnings with the same text.
const LogRepeatInterval = time.Minute

// LogLimiter keeps a failure that recurs in every HA cycle from flooding the log. A message is a warning once per
// LogRepeatInterval and a debug message otherwise. Only the loop uses it.
type LogLimiter struct{ lastLoggedAt map[string]time.Duration }

// Level returns the level at which to log a message now.
func (r *LogLimiter) Level(sentence string, now time.Duration) slog.Level {
	maps.DeleteFunc(r.lastLoggedAt, func(_ string, at time.Duration) bool { return now-at >= LogRepeatInterval })
	if _, ok := r.lastLoggedAt[sentence]; ok {
		return slog.LevelDebug
	}
	if r.lastLoggedAt == nil {
		r.lastLoggedAt = map[string]time.Duration{}
	}
	r.lastLoggedAt[sentence] = now
	return slog.LevelWarn
}
