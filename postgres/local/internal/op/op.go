// Package op has the helpers that all operations of the controller share: cancellable waits and error prefixes.
package op

import (
	"context"
	"fmt"
	"time"
)

// RunOrAbandon runs read in a goroutine, so that the caller can return when ctx ends even if storage hangs.
func RunOrAbandon[T any](ctx context.Context, read func() T) (found T, ok bool) {
	done := make(chan T, 1)
	go func() { done <- read() }()
	select {
	case found = <-done:
		return found, true
	case <-ctx.Done():
		return found, false
	}
}

// Sleep sleeps for d. If ctx ends first, it returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// WrapError prefixes a non-nil *err with the name of the operation. Call it with defer.
func WrapError(err *error, what string) {
	if *err != nil {
		*err = fmt.Errorf("local: %s: %w", what, *err)
	}
}
