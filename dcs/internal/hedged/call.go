package hedged

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

const (
	maxHedgeDelay          = 500 * time.Millisecond // maximum wait for an endpoint before the next is tried concurrently
	minHedgeDelay          = 20 * time.Millisecond  // minimum wait
	maxAttemptsPerEndpoint = 4                      // concurrent attempts
	initialBackoff         = 25 * time.Millisecond  // after every endpoint has failed
	maxBackoff             = 400 * time.Millisecond // reached after the fifth failed round
	cancelGrace            = 5 * time.Millisecond   // how long to wait for canceled attempts
)

// call is one logical DCS request, attempted at one or more endpoints until there is a response.
type call[E Endpoint, R any] struct {
	*Caller[E]
	retryPolicy RetryPolicy
	try         AttemptFunc[E, R]

	ctx             context.Context
	replies         chan reply[E, R]
	done            chan struct{} // closed when replies are no longer received
	runningAttempts []*attempt[E]
	probeStarted    bool

	failedThisRound map[E]bool  // failed in this round
	lastErrors      map[E]error // the last failure of each endpoint
	misconfigured   map[E]bool  // only a configuration change can fix the endpoint
	unknownCause    error       // non-nil if the outcome may be unknown
	rejection       error       // a rejection received while the outcome may be unknown
	backoff         time.Duration
}

// attempt is a request to one endpoint.
type attempt[E Endpoint] struct {
	endpoint E
	cancel   context.CancelCauseFunc
	sent     atomic.Bool
}

// reply is the result of an attempt.
type reply[E Endpoint, R any] struct {
	attempt *attempt[E]
	result  R
	verdict Verdict
	err     error
}

// loop runs the call, reacting to replies and to the hedge timer.
func (c *call[E, R]) loop() (R, error) {
	var none R
	hedge := hedgeDelay(c.ctx)
	timer := time.NewTimer(hedge)
	defer timer.Stop()
	c.startAttempt(1)
	for {
		select {
		case r := <-c.replies:
			if c.ctx.Err() != nil { // the reply may only reflect the cancellation
				go c.deliverReply(r)
				return c.onContextDone()
			}
			result, finished, err := c.handleReply(r)
			if finished {
				return result, err
			}
			started := c.canStartAttempt() && c.startAttempt(1)
			if !started && len(c.runningAttempts) == 0 { // every endpoint has failed in this round
				if c.allEndpointsMisconfigured() {
					return none, c.combinedError(nil)
				}
				c.backoff = min(max(2*c.backoff, initialBackoff), maxBackoff)
				timer.Reset(c.backoff) // onHedgeTimeout starts the next round
				continue
			}
			timer.Reset(hedge)
		case <-timer.C:
			c.onHedgeTimeout(hedge)
			timer.Reset(hedge)
		case <-c.ctx.Done():
			return c.onContextDone()
		}
	}
}

// hedgeDelay returns how long to wait for an endpoint before the request is also sent to the next. That is a third of
// the remaining time, so that three attempts fit, within minHedgeDelay and maxHedgeDelay.
func hedgeDelay(ctx context.Context) time.Duration {
	end, _ := ctx.Deadline()
	return min(max(time.Until(end)/3, minHedgeDelay), maxHedgeDelay)
}

// startAttempt starts an attempt at the least busy endpoint that has fewer than limit running attempts and has not
// failed in this round. It reports whether there was such an endpoint.
func (c *call[E, R]) startAttempt(limit int) bool {
	var next E
	found := false
	for _, e := range c.Endpoints() {
		n := 0
		for _, a := range c.runningAttempts {
			if a.endpoint == e {
				n++
			}
		}
		if !c.failedThisRound[e] && n < limit {
			next, limit, found = e, n, true
		}
	}
	if found {
		c.runAttempt(next)
	}
	return found
}

// canStartAttempt reports whether another concurrent attempt is allowed.
func (c *call[E, R]) canStartAttempt() bool {
	return c.rejection == nil && (c.retryPolicy != AtMostOnce || len(c.runningAttempts) == 0)
}

func (c *call[E, R]) runAttempt(e E) {
	a := &attempt[E]{endpoint: e}
	ctx, cancel := context.WithCancelCause(c.ctx)
	a.cancel = cancel
	c.runningAttempts = append(c.runningAttempts, a)
	go func() {
		defer cancel(nil)
		result, v, err := c.try(ctx, e, &a.sent)
		if err != nil && c.ctx.Err() == nil && errors.Is(context.Cause(ctx), ErrSlow) {
			v, err = Failed, ErrSlow
			if a.sent.Load() {
				v = Unknown
			}
		}
		c.deliverReply(reply[E, R]{a, result, v, err})
	}()
}

// deliverReply passes a reply to the call, unless the call has returned.
func (c *call[E, R]) deliverReply(r reply[E, R]) {
	select {
	case c.replies <- r:
	case <-c.done:
	}
}

// handleReply processes a reply and reports whether the call is finished.
func (c *call[E, R]) handleReply(r reply[E, R]) (result R, finished bool, err error) {
	c.removeAttempt(r.attempt)
	e := r.attempt.endpoint
	why := fmt.Errorf("%s: %w", e, r.err)
	switch r.verdict {
	case Done:
		for _, slow := range c.runningAttempts {
			if slow.endpoint != e {
				c.Deprioritize(slow.endpoint, ErrSlow)
			}
		}
		return r.result, true, nil
	case Refused:
		if c.rejectionIsFinal() {
			return result, true, why
		}
		c.rejection = why
		return result, c.isRejectedWithNoAttemptRunning(), c.finalError() // a running attempt may still report success
	case Unknown:
		c.unknownCause, c.lastErrors[e], c.failedThisRound[e] = why, why, true
		c.Deprioritize(e, r.err)
		return result, c.retryPolicy == AtMostOnce || c.isRejectedWithNoAttemptRunning(), c.finalError()
	default:
		c.failedThisRound[e] = true
		// Keep an earlier configuration error: a TLS alert may be lost when the server closes the connection.
		if !c.misconfigured[e] {
			c.lastErrors[e], c.misconfigured[e] = why, r.verdict == Misconfigured
		}
		c.Deprioritize(e, r.err)
		return result, c.isRejectedWithNoAttemptRunning(), c.finalError()
	}
}

// finalError returns the error of a finished call. That is the server's rejection if every attempt was rejected or
// unsent. Otherwise an attempt may have been applied and so caused the rejection of another, and the outcome is
// unknown.
func (c *call[E, R]) finalError() error {
	if c.rejection != nil && c.unknownCause == nil {
		return c.rejection
	}
	return c.combinedError(nil)
}

// rejectionIsFinal reports whether a rejection is the outcome of the call. It is not if an earlier attempt may have
// succeeded and thereby caused it.
func (c *call[E, R]) rejectionIsFinal() bool {
	return c.retryPolicy != Conditional || c.unknownCause == nil && !slices.ContainsFunc(c.runningAttempts, func(a *attempt[E]) bool {
		return a.sent.Load()
	})
}

// isRejectedWithNoAttemptRunning reports whether an attempt was rejected and no other attempt is still running.
func (c *call[E, R]) isRejectedWithNoAttemptRunning() bool {
	return c.rejection != nil && len(c.runningAttempts) == 0
}

func (c *call[E, R]) removeAttempt(a *attempt[E]) {
	c.runningAttempts = slices.DeleteFunc(c.runningAttempts, func(r *attempt[E]) bool { return r == a })
}

// onHedgeTimeout runs when no reply has arrived in time. It tries another endpoint, one that failed earlier, or the
// same one again. Retrying the same one helps when it forwarded the request to a leader that it did not yet know was
// dead. A call that must not be repeated keeps waiting, unless it was not sent yet or its endpoint is known to be dead.
func (c *call[E, R]) onHedgeTimeout(hedge time.Duration) {
	if c.OnSlowResponse != nil {
		c.OnSlowResponse()
	}
	switch {
	case c.rejection != nil: // only wait for the attempts already sent
	case c.canStartAttempt():
		clear(c.failedThisRound)
		c.startAttempt(maxAttemptsPerEndpoint)
	case !c.runningAttempts[0].sent.Load():
		// Cancel the attempt, which seems not to have been sent yet. Its reply says whether it was sent after all. If
		// it was not, the next endpoint is tried.
		c.runningAttempts[0].cancel(ErrSlow)
	case !c.probeStarted && c.Probe != nil:
		c.probeStarted = true
		a := c.runningAttempts[0]
		go func() {
			ctx, cancel := context.WithTimeout(c.ctx, hedge)
			defer cancel()
			if !c.Probe(ctx, a.endpoint) && c.ctx.Err() == nil {
				a.cancel(ErrSlow)
			}
		}()
	}
}

// onContextDone collects the replies of the canceled attempts and returns the result of the call.
func (c *call[E, R]) onContextDone() (R, error) {
	var none R
	cause := context.Cause(c.ctx)
	graceTimer := time.NewTimer(cancelGrace)
	defer graceTimer.Stop()
	for len(c.runningAttempts) > 0 {
		select {
		case r := <-c.replies:
			c.removeAttempt(r.attempt)
			e := r.attempt.endpoint
			switch {
			case r.verdict == Done:
				return r.result, nil // the attempt succeeded before it noticed the cancellation
			case r.verdict == Unknown:
				c.unknownCause = cause
				if c.lastErrors[e] == nil { // an earlier failure says more than an interrupted retry
					c.lastErrors[e] = fmt.Errorf("%s: no response", e)
				}
			case r.verdict == Refused && c.rejectionIsFinal():
				return none, fmt.Errorf("%s: %w", e, r.err)
			case r.verdict == Refused:
				c.unknownCause = cause
			case c.lastErrors[e] == nil:
				c.lastErrors[e] = fmt.Errorf("%s: no connection yet", e)
			}
			if errors.Is(cause, context.DeadlineExceeded) {
				c.Deprioritize(e, ErrSlow)
				if c.OnSlowResponse != nil {
					c.OnSlowResponse()
				}
			}
		case <-graceTimer.C:
			c.unknownCause = cause
			return none, c.combinedError(cause)
		}
	}
	return none, c.combinedError(cause)
}

// allEndpointsMisconfigured reports whether every endpoint will fail until the configuration changes.
func (c *call[E, R]) allEndpointsMisconfigured() bool {
	return c.unknownCause == nil && !slices.ContainsFunc(c.Endpoints(), func(e E) bool { return !c.misconfigured[e] })
}

// combinedError returns the last error of each endpoint, wrapped in dcs.ErrUnknown if the request may have been applied.
// cause is the context's cause, if it is done.
func (c *call[E, R]) combinedError(cause error) error {
	var all Failures
	if cause != nil {
		all = append(all, cause)
	}
	for _, e := range c.Endpoints() {
		if err := c.lastErrors[e]; err != nil {
			all = append(all, err)
		}
	}
	if c.rejection != nil { // not wrapped: errors.Is must not treat it as a definite rejection
		all = append(all, errors.New(c.rejection.Error()+", possibly because the first attempt was applied"))
	}
	if c.unknownCause != nil && c.retryPolicy != ReadOnly {
		return fmt.Errorf("%w: %w", dcs.ErrUnknown, all)
	}
	return all
}
