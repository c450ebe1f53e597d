package callbackrunner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/internal/wire/api"
)

const (
	routeTimeout = 2 * time.Second
	// routeGrace is how long a call may take after its timeout to return the route's own error.
	routeGrace = 250 * time.Millisecond
)

// routeCheck is one call of Options.CheckRoute.
type routeCheck struct {
	done chan struct{}
	err  error // valid once done is closed
}

// CheckRoutes calls the CheckRoute functions of the callbacks concurrently, and returns their results in the order of the
// callbacks. It returns shortly after routeTimeout even if one hangs.
func (r *Runner) CheckRoutes(ctx context.Context, p callbacks.Primary) []feature.ProbeResult {
	ctx, cancel := context.WithTimeout(ctx, routeTimeout+routeGrace)
	defer cancel()
	workers := slices.DeleteFunc(slices.Clone(r.workers), func(w *worker) bool { return w.CheckRoute == nil || w.handlesReloads })
	return parallel.Map(workers, func(w *worker) feature.ProbeResult {
		check := r.startRouteCheck(w, p)
		select {
		case <-check.done:
			return routeResult(w.routeName, check.err)
		case <-ctx.Done():
			return routeResult(w.routeName, fmt.Errorf("the route check did not finish: %w", ctx.Err()))
		}
	})
}

// startRouteCheck returns the call that is running, or starts one. Requests share a call, so that a function that hangs
// does not accumulate goroutines.
func (r *Runner) startRouteCheck(w *worker, p callbacks.Primary) *routeCheck {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w.routeCheck != nil {
		return w.routeCheck
	}
	check := &routeCheck{done: make(chan struct{})}
	w.routeCheck = check
	go func() {
		defer close(check.done)
		ctx, cancel := context.WithTimeout(context.Background(), routeTimeout)
		defer cancel()
		check.err = sched.RecoverPanic(func() error { return w.CheckRoute(ctx, p) })
		r.mu.Lock()
		defer r.mu.Unlock()
		w.routeCheck = nil
	}()
	return check
}

func routeResult(name string, err error) feature.ProbeResult {
	route := feature.ProbeResult{Kind: api.ProbeRoute, Target: name, Outcome: feature.ProbePassed}
	if err == nil {
		return route
	}
	route.Outcome = feature.ProbeFailed
	if errors.Is(err, callbacks.ErrRouteUnverified) {
		route.Outcome = feature.ProbeSkipped
	}
	route.Error = redact.URLs(fmt.Sprint(err)) // fmt recovers from a panic in the user's Error method.
	route.Remedy = "follow the advice in the cause, or read the log of that system"
	if detailed, _ := errors.AsType[*callbacks.RouteError](err); detailed != nil {
		route.Remedy = cmp.Or(detailed.Remedy, route.Remedy)
	}
	return route
}
