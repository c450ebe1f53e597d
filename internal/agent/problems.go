package agent

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"
)

// problems is what keeps this node from being as it should be and needs an operator's eye: a setting that is not taken
// over, a server that does not start, a disk that is full. Each part of the node owns the subjects that it names. They
// are shown in the member's key (and so by `list` for every member), in GET /patroni and in the metrics, until they are
// over, and logged once.
type problems struct {
	log   *slog.Logger
	texts map[string]string // by subject
}

// set says what is wrong with the subject, and what to do about it, in one sentence that does not change while the
// problem is the same: no counts, no ages. An empty text says that it is over.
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

// from takes over all problems of a part of the node: those that it does not have any more are over.
func (p *problems) from(part string, found map[string]string) {
	if len(p.texts)+len(found) == 0 { // as at nearly every turn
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

// all are the sentences, ordered by subject.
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

// rootCause is the innermost cause of an error, for a text that is to stay the same: the layers around it name keys, servers
// and ports, which change.
func rootCause(err error) error {
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return err
}

// repeatInterval is how long the log is spared a sentence that it has.
const repeatInterval = time.Minute

// logLimiter keeps what fails at every turn from filling the log: the same sentence is a warning once in a while, and in
// between only for who asks for everything. It is the loop's own.
type logLimiter struct{ said map[string]time.Duration }

// level is that of a sentence now.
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

// backoff says how long to wait after something that fails again and again: not at all after the first failure, then
// longer each time. It is the loop's own.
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
