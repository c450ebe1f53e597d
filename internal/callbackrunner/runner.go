// Package callbackrunner delivers a node's events to its callbacks, with retries and timeouts.
package callbackrunner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"regexp"
	"runtime/debug"
	"strconv"
	"sync"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/problem"
)

// Runner delivers events to callbacks asynchronously. Callbacks are isolated: one that fails, hangs or panics does not
// affect the others. Each callback handles one event at a time, and a newer event cancels the one being applied. A
// Runner is safe for concurrent use.
type Runner struct {
	log  *slog.Logger
	done sync.WaitGroup

	mu      sync.Mutex
	closed  bool // no new events, no retries
	aborted bool // queued events are dropped
	until   time.Time
	workers []*worker
}

// worker delivers events to one callback, in order. A callback with Options.NoRetry has a second worker for reloads, as in
// Patroni (reference section 5.23).
type worker struct {
	callbacks.Options
	callback callbacks.Callback
	reloads  bool

	event      *callbacks.Event // the newest event; nil before the first
	pending    bool             // event has not been applied yet
	busy       bool
	startedAt  time.Time
	cancel     context.CancelFunc
	failures   int
	lastError  string          // error of the last attempt; empty after a success
	lastPanic  callbacks.Event // the last event that caused a panic; accessed only by the calling goroutine
	retryTimer *time.Timer
}

// Timeouts and backoff of a call.
const (
	defaultTimeout = 30 * time.Second
	stalledAfter   = 10 * time.Second // a call that has not returned after this long is reported
	initialBackoff = time.Second      // doubles with each retry
	maxBackoff     = time.Minute
)

// New returns a Runner for the given callbacks. A nil log discards messages.
func New(all []callbacks.Callback, log *slog.Logger) *Runner {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	r := &Runner{log: log}
	for i, c := range all {
		w := worker{callback: c, Options: c.Options()}
		if w.Name == "" {
			w.Name = strconv.Itoa(i + 1)
		}
		r.workers = append(r.workers, &w)
		if w.NoRetry {
			reloadWorker := w
			reloadWorker.reloads = true
			r.workers = append(r.workers, &reloadWorker)
		}
	}
	return r
}

// Notify queues an event for delivery. It does not block.
func (r *Runner) Notify(e callbacks.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return
	}
	e.At = time.Now()
	for _, w := range r.workers {
		if w.reloads == (e.Action == callbacks.OnReload) {
			w.event, w.failures = &e, 0
			r.start(w)
		}
	}
}

// LeaseRenewed reports a lease renewal: the member remains the primary until the given time, or indefinitely if it is zero.
// Callbacks with Options.ReapplyOnRenewal reapply the last event.
func (r *Runner) LeaseRenewed(until time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.until = until
	for _, w := range r.workers {
		idleAsPrimary := !w.busy && w.event != nil && w.event.Primary()
		if w.ReapplyOnRenewal && idleAsPrimary && !r.closed {
			r.start(w)
		}
	}
}

// start applies the worker's newest event, now or after the running call returns. r.mu must be held.
func (r *Runner) start(w *worker) {
	w.pending = true
	if w.retryTimer != nil {
		w.retryTimer.Stop()
	}
	if w.busy {
		w.cancel()
		return
	}
	r.applyNewest(w)
}

// applyNewest calls the callback with the newest event in a new goroutine. r.mu must be held.
func (r *Runner) applyNewest(w *worker) {
	e := *w.event
	if e.Primary() {
		e.Until = r.until
	}
	timeout := w.Timeout
	if timeout == 0 && !w.NoRetry {
		timeout = defaultTimeout
	}
	if timeout == 0 {
		timeout = math.MaxInt64
	}
	ctx, cancel := context.WithTimeoutCause(context.Background(), timeout, fmt.Errorf("timed out after %v", timeout))
	w.pending = false
	w.busy = true
	w.startedAt = time.Now()
	w.cancel = cancel
	r.done.Go(func() {
		err := r.apply(ctx, w, e)
		cancel()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.finishCall(w, err)
	})
}

// finishCall handles the result of a call: it applies a newer event or schedules a retry. r.mu must be held.
func (r *Runner) finishCall(w *worker, err error) {
	w.busy = false
	switch {
	case r.aborted:
	case w.pending:
		r.applyNewest(w)
	case err == nil:
		w.failures, w.lastError = 0, ""
	case !w.NoRetry:
		w.lastError = localEndpoint.ReplaceAllString(err.Error(), "")
		if r.closed {
			return
		}
		backoff := min(initialBackoff<<min(w.failures, 10), cmp.Or(w.MaxBackoff, maxBackoff))
		w.failures++
		w.retryTimer = time.AfterFunc(backoff, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if !r.closed && !w.busy {
				r.applyNewest(w)
			}
		})
	}
}

// localEndpoint matches the local address in an error from package net. The port differs on each attempt, which would
// make every retry look like a new problem.
var localEndpoint = regexp.MustCompile(`\S+:[0-9]+->`)

func (r *Runner) apply(ctx context.Context, w *worker, e callbacks.Event) error {
	log := r.log.With("callback", w.Name, "action", string(e.Action), "role", string(e.Role))
	returned := make(chan struct{})
	defer close(returned)
	defer context.AfterFunc(ctx, func() {
		if !closedWithin(returned, stalledAfter) {
			log.Error("callback ignores cancellation; it receives no events until it returns")
		}
	})()
	err := applyWithRecover(ctx, w, e, log)
	if cause := context.Cause(ctx); err != nil && errors.Is(err, context.DeadlineExceeded) && cause != nil {
		err = cause
	}
	if err != nil && w.NoRetry {
		log.Warn("callback failed", "error", err)
	}
	return err
}

// applyWithRecover converts a panic into an error, because the agent must keep managing the database. It logs the stack
// trace once per event.
func applyWithRecover(ctx context.Context, w *worker, e callbacks.Event, log *slog.Logger) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
			event := e
			event.Until = time.Time{} // the only field that a renewal changes
			if event != w.lastPanic {
				w.lastPanic = event
				log.Error("callback panicked", "error", err, "stack", string(debug.Stack()))
			}
		}
	}()
	return w.callback.Apply(ctx, e)
}

// Problems returns a problem for each failing or stalled callback. Its subject is the callback's name.
func (r *Runner) Problems() []problem.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []problem.Problem
	for _, w := range r.workers {
		if p := w.problem(); p.Code != "" {
			all = append(all, p)
		}
	}
	return all
}

// problem explains why the newest event has not been applied. It returns the zero value if it has been, or if it is too
// early to tell. A callback with Options.NoRetry has no desired state, so it never has a problem.
func (w *worker) problem() problem.Problem {
	switch {
	case w.NoRetry || w.event == nil:
	case w.lastError != "":
		return problem.Problem{
			Code:    problem.CallbackFailed,
			Subject: w.Name,
			Cause:   fmt.Sprintf("callback %s failed for role %s: %s", w.Name, w.event.Role, w.lastError),
			Remedy:  "correct the error, because clients may still be routed by the previous role; pgregent keeps retrying",
		}
	case w.busy && time.Since(w.startedAt) > stalledAfter:
		return problem.Problem{
			Code:    problem.CallbackStalled,
			Subject: w.Name,
			Cause: fmt.Sprintf("callback %s for role %s has been running since %s", w.Name, w.event.Role,
				w.startedAt.Format(time.TimeOnly)),
			Remedy: "check the system that the callback updates",
		}
	}
	return problem.Problem{}
}

// closeGrace is how long Close waits for a callback to return after canceling its context.
const closeGrace = time.Second

// Close stops accepting events and waits up to grace for running and queued events, because an external system may
// depend on a node's final event, which reports that its server stopped. It then cancels the remaining calls and waits
// one more second. A callback that ignores its context is abandoned.
func (r *Runner) Close(grace time.Duration) {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	done := make(chan struct{})
	go func() { r.done.Wait(); close(done) }()
	if !closedWithin(done, grace) {
		r.abort()
		if !closedWithin(done, closeGrace) {
			r.logAbandoned()
		}
	}
	for _, p := range r.Problems() {
		r.log.Error("callback did not complete before shutdown", "callback", p.Subject, "cause", p.Cause)
	}
}

// logAbandoned logs the callbacks that are still running.
func (r *Runner) logAbandoned() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.workers {
		if w.busy {
			r.log.Error("abandoning a callback that ignores cancellation", "callback", w.Name)
		}
	}
}

// closedWithin reports whether done is closed within d.
func closedWithin(done <-chan struct{}, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-done:
		return true
	case <-t.C:
		return false
	}
}

// abort drops queued events and cancels running calls.
func (r *Runner) abort() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.aborted = true
	for _, w := range r.workers {
		if w.busy {
			w.cancel()
		}
	}
}
