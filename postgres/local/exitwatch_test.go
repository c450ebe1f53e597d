//go:build linux

package local

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestAwaitExit checks that the exit of each kind of process ends the wait, and that nothing else does.
func TestAwaitExit(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	a.eventually("b streams", func() bool {
		senders := a.Observe(t.Context()).Walsenders // A sender in another state may be about to exit.
		return b.Observe(t.Context()).Streaming && len(senders) == 1 && senders[0].State == "streaming"
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	awaitExit := func(r *rig) <-chan error {
		seen := r.Observe(ctx)
		done := make(chan error, 1)
		go func() { done <- r.AwaitExit(ctx, seen) }()
		r.sql("CHECKPOINT") // This session exits too.
		select {
		case err := <-done:
			require.Fail(t, "the wait ended although no watched process has exited", "error: %v", err)
		case <-time.After(200 * time.Millisecond): // observing that nothing happens
		}
		return done
	}
	// On a slow machine, the process may be gone before the watch begins. That is reported as an error.
	requireEnded := func(done <-chan error) {
		t.Helper()
		if err := <-done; err != nil {
			require.Regexp(t, "no child process|no such process", err.Error())
		}
	}

	seen, session := a.Observe(ctx), awaitExit(a)
	a.sql(fmt.Sprintf("SELECT pg_terminate_backend(%d, 60000)", seen.BackendPID))
	requireEnded(session)
	require.ErrorContains(t, a.AwaitExit(ctx, seen), "no child process")

	sender, receiver := awaitExit(a), awaitExit(b)
	a.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_replication")
	requireEnded(sender)
	requireEnded(receiver)
}
