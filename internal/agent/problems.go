package agent

import (
	"cmp"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/pgregent/pgregent/problem"
)

// problems holds the conditions that need an operator's attention, such as a rejected setting, a server that does not
// start, or a full disk. A problem is logged when it is raised, when its cause changes and when it clears. In between it
// is shown in the member key, in GET /patroni and in the metrics.
type problems struct {
	log    *slog.Logger
	now    func() time.Duration
	active []activeProblem // sorted by code and subject
}

type activeProblem struct {
	problem.Problem
	source problemSource
	since  time.Duration
}

// problemSource identifies a component that reports all of its problems at once; see problems.replace.
type problemSource int

const (
	sourceNone problemSource = iota
	sourceCallbacks
	sourceCommits
	sourceDataTask
	sourceDCS
	sourceDisks
	sourcePostgres
	sourceSenders
	sourceWarnings
)

// set raises a problem, or clears it if cause is empty. cause must stay the same while the problem does.
func (p *problems) set(code problem.Code, cause, remedy string) {
	if cause == "" {
		p.clear(code)
		return
	}
	p.raise(sourceNone, problem.Problem{Code: code, Cause: cause, Remedy: remedy})
}

// clear clears all problems that have one of the codes.
func (p *problems) clear(codes ...problem.Code) {
	p.clearIf(func(a activeProblem) bool { return slices.Contains(codes, a.Code) })
}

// replace makes found the only problems of a source. It ignores entries without a cause.
func (p *problems) replace(source problemSource, found []problem.Problem) {
	p.clearIf(func(a activeProblem) bool {
		return a.source == source && !slices.ContainsFunc(found, func(f problem.Problem) bool {
			return f.Cause != "" && compareProblems(a, f) == 0
		})
	})
	for _, f := range found {
		if f.Cause != "" {
			p.raise(source, f)
		}
	}
}

func (p *problems) raise(source problemSource, next problem.Problem) {
	next.Cause = oneLine(next.Cause)
	i, exists := slices.BinarySearchFunc(p.active, next, compareProblems)
	if !exists {
		p.active = slices.Insert(p.active, i, activeProblem{source: source, since: p.now()})
	}
	if p.active[i].Problem == next {
		return
	}
	p.active[i].Problem = next
	p.log.Warn("condition needs attention",
		withoutEmpty("condition", string(next.Code), "cause", next.Cause, "remedy", next.Remedy)...)
}

func (p *problems) clearIf(over func(activeProblem) bool) {
	p.active = slices.DeleteFunc(p.active, func(a activeProblem) bool {
		if !over(a) {
			return false
		}
		p.log.Info("condition cleared", withoutEmpty("condition", string(a.Code), "subject", a.Subject,
			"duration", (p.now()-a.since).Round(time.Millisecond))...)
		return true
	})
}

func compareProblems(a activeProblem, b problem.Problem) int {
	return cmp.Or(cmp.Compare(a.Code, b.Code), cmp.Compare(a.Subject, b.Subject))
}

// has reports whether there is a problem with the code.
func (p *problems) has(code problem.Code) bool {
	return slices.ContainsFunc(p.active, func(a activeProblem) bool { return a.Code == code })
}

// all returns the problems, sorted by code and subject.
func (p *problems) all() []problem.Problem {
	var all []problem.Problem
	for _, a := range p.active {
		all = append(all, a.Problem)
	}
	return all
}

// fromTexts converts problems that a component reports as text, keyed by subject.
func fromTexts(texts map[string]string) []problem.Problem {
	var all []problem.Problem
	for subject, text := range texts {
		all = append(all, problem.Problem{Code: problem.Unclassified, Subject: subject, Cause: text})
	}
	return all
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
