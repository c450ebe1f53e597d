package dcsstate

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/sched"
)

// manualHost is a sched.Host whose clock is set by the test.
type manualHost struct {
	sched.Host
	now time.Duration
}

func (h *manualHost) Now() time.Duration { return h.now }
func (h *manualHost) Date() time.Time    { return time.Time{} }
func (h *manualHost) Do(f func())        { f() }

func TestReuseLastRead(t *testing.T) {
	for name, tc := range map[string]struct {
		after func(*Store, *manualHost)
		want  bool
	}{
		"recent":             {after: func(_ *Store, h *manualHost) { h.now += maxReuseAge - 1 }, want: true},
		"too old":            {after: func(_ *Store, h *manualHost) { h.now += maxReuseAge }},
		"the lease changed":  {after: func(s *Store, _ *manualHost) { s.NotifyKeyChanged(true) }},
		"another key":        {after: func(s *Store, _ *manualHost) { s.NotifyKeyChanged(false) }},
		"a write failed":     {after: func(s *Store, _ *manualHost) { s.MarkOutdated() }},
		"a read failed":      {after: func(s *Store, _ *manualHost) { s.ReadErr = context.DeadlineExceeded }},
		"acquired the lease": {after: func(s *Store, _ *manualHost) { s.MarkLeaseAcquired() }},
	} {
		t.Run(name, func(t *testing.T) {
			host := &manualHost{now: time.Minute}
			env := component.NewEnv(component.Identity{Name: "a"}, host, slog.New(slog.DiscardHandler), nil)
			s := New(env, nil, nil, nil)
			s.ApplySnapshot(dcs.Snapshot{}, host.now)
			s.HasRead = true
			tc.after(s, host)
			env.Inbox.Drain()
			require.Equal(t, tc.want, s.TryReuseLastRead())
			require.Equal(t, tc.want, s.FromCache, "an action must cause a new read")
		})
	}
}

// A leader omits its reads while it fences PostgreSQL. That must neither be reported as a fault of the DCS, nor hide one.
func TestOmittedReadKeepsTheLastError(t *testing.T) {
	for before, want := range map[error]string{nil: "", context.DeadlineExceeded: "context deadline exceeded"} {
		s := New(component.NewEnv(component.Identity{Name: "a"}, &manualHost{}, slog.New(slog.DiscardHandler), nil), nil, nil, nil)
		s.ReadErr = before
		_, _, hasRead := s.Refresh(t.Context(), 0, 0)
		require.False(t, hasRead)
		require.Error(t, s.ReadErr, "the last content is not current")
		require.Equal(t, want, s.ReadErrorText())
	}
}
