package agent

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"
)

// problems holds the conditions that need an operator's attention, such as a rejected setting, a server that does not
// start, or a full disk. Each component owns its subjects. A problem is logged once, and is shown in the member key, in
// GET /patroni and in the metrics until it is cleared.
type problems struct {
	log   *slog.Logger
	texts map[string]string // by subject
}

// set sets the problem for a subject, or clears it if text is empty. text is one sentence with the cause and the
// remedy. It must stay the same while the problem does, so it must not contain counts or ages.
func (p *problems) set(subject, text string) {
	old := p.texts[subject]
	switch {
	case old == text:
		return
	case text == "":
		delete(p.texts, subject)
		p.log.Info("a problem is over", "subject", subject, "problem", old)
		return
	case p.texts == nil:
		p.texts = map[string]string{}
	}
	p.texts[subject] = text
	p.log.Warn("a problem needs attention", "subject", subject, "problem", text)
}

// has reports whether there is a problem with the subject.
func (p *problems) has(subject string) bool { return p.texts[subject] != "" }

// from replaces all problems of one component with found.
func (p *problems) from(part string, found map[string]string) {
	if len(p.texts)+len(found) == 0 { // the common case
		return
	}
	over := slices.DeleteFunc(slices.Collect(maps.Keys(p.texts)), func(subject string) bool {
		_, still := found[strings.TrimPrefix(subject, part+": ")]
		return still || !strings.HasPrefix(subject, part+": ")
	})
	for _, subject := range over {
		p.set(subject, "")
	}
	for subject, text := range found {
		p.set(part+": "+subject, text)
	}
}

// all returns the problems, sorted by subject.
func (p *problems) all() []string {
	if len(p.texts) == 0 {
		return nil
	}
	var out []string
	for _, subject := range slices.Sorted(maps.Keys(p.texts)) {
		out = append(out, p.texts[subject])
	}
	return out
}

// rootCause returns the innermost error. Its text is stable, whereas the wrappers name keys, servers and ports that
// vary.
func rootCause(err error) error {
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return err
}

// repeatInterval is the minimum time between two warnings with the same text.
const repeatInterval = time.Minute

// logLimiter keeps a failure that recurs in every HA cycle from flooding the log. A message is a warning once per
// repeatInterval and a debug message otherwise. Only the loop uses it.
type logLimiter struct{ said map[string]time.Duration }

// level returns the level at which to log a message now.
func (r *logLimiter) level(sentence string, now time.Duration) slog.Level {
	for s, at := range r.said {
		if now-at >= repeatInterval {
			delete(r.said, s)
		}
	}
	if _, ok := r.said[sentence]; ok {
		return slog.LevelDebug
	}
	if r.said == nil {
		r.said = map[string]time.Duration{}
	}
	r.said[sentence] = now
	return slog.LevelWarn
}

// backoff computes the delay before a retry: none after the first failure, then increasing. Only the loop uses it.
type backoff struct {
	why   string
	times int
	at    time.Duration
}

func (b *backoff) ended(err error, now time.Duration) {
	if err == nil || now-b.at > 2*time.Minute {
		b.times = 0
	}
	if err != nil {
		b.why, b.times, b.at = err.Error(), b.times+1, now
	}
}

func (b *backoff) left(now time.Duration) time.Duration {
	if b.times < 2 {
		return 0
	}
	n := time.Duration(min(b.times-1, 16))
	return max(b.at+min(n*n*250*time.Millisecond, 30*time.Second)-now, 0)
}
