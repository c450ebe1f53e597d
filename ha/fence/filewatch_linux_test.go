package fence

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestPollAfterWrites checks that the condition is evaluated only after a write, and periodically if writes cannot be
// watched.
func TestPollAfterWrites(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	dir := t.TempDir()
	var calls atomic.Int32
	isSecondCall := func() bool { return calls.Add(1) == 2 }

	require.True(t, pollOnFileWrites(ctx, []string{filepath.Join(dir, "missing")}, time.Millisecond, isSecondCall))

	calls.Store(0)
	done := make(chan bool, 1)
	go func() { done <- pollOnFileWrites(ctx, []string{dir}, time.Millisecond, isSecondCall) }()
	require.Eventually(t, func() bool { return calls.Load() > 0 }, time.Minute, time.Millisecond)
	<-time.After(50 * time.Millisecond) // observing that nothing happens
	require.EqualValues(t, 1, calls.Load())
	require.NoError(t, os.WriteFile(filepath.Join(dir, "pg_control"), []byte{1}, 0o600))
	require.True(t, <-done)

	go func() { done <- pollOnFileWrites(ctx, []string{dir}, time.Millisecond, func() bool { return false }) }()
	cancel()
	require.False(t, <-done)
}
