package sched

import (
	"context"
	"fmt"
	"time"
)

// Call runs f through [Host.Call] and returns its results.
func Call[T any](h Host, f func() (T, error)) (result T, err error) {
	h.Call(func() { result, err = f() })
	return result, err
}

// CallErr runs f through [Host.Call] and returns its error.
func CallErr(h Host, f func() error) (err error) {
	h.Call(func() { err = f() })
	return err
}

// Do runs f through [Host.Do] and returns its results.
func Do[T any](h Host, f func() (T, error)) (result T, err error) {
	h.Do(func() { result, err = f() })
	return result, err
}

// UserCodeGrace is how long user code may take to return after its context is done.
const UserCodeGrace = time.Second

// CallUserCode is like [Call] for code that the importing program supplies, which may panic or ignore its context. It
// converts a panic into an error. If f has not returned within grace after ctx is done, it is abandoned.
func CallUserCode[T any](ctx context.Context, h Host, grace time.Duration, f func() (T, error)) (T, error) {
	var result T
	var err error
	done := false
	h.Go(func() {
		var got T
		var e error
		h.Call(func() { e = RecoverPanic(func() (err error) { got, err = f(); return err }) })
		result, err, done = got, e, true
	})
	returned := func() bool { return done }
	if h.Await(ctx, NoTimeout, returned) || h.Await(context.WithoutCancel(ctx), grace, returned) {
		return result, err
	}
	var zero T
	return zero, fmt.Errorf("abandoned an operation that did not return after its timeout or cancellation: %w", ctx.Err())
}

// RecoverPanic calls f and converts a panic into an error.
func RecoverPanic(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return f()
}

// RunWithTimeout calls f with a context that expires after timeout on the host's clock.
func RunWithTimeout(ctx context.Context, h Host, timeout time.Duration, f func(context.Context) error) error {
	call, cancel := h.WithTimeout(ctx, timeout)
	defer cancel()
	return f(call)
}

// Sleep yields for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, h Host, d time.Duration) bool {
	h.Await(ctx, d, func() bool { return false })
	return ctx.Err() == nil
}
