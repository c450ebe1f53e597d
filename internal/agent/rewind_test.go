package agent_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/postgres"
)

// idleRewind is a pg_rewind that at first does nothing and reports success, as the real one does if the leader has made
// no checkpoint since its promotion.
type idleRewind struct {
	*fakepg.Fake
	idle int
}

func (r *idleRewind) Capabilities() postgres.Capabilities { return postgres.AllCapabilities(r) }

func (r *idleRewind) Rewind(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) error {
	if r.idle--; r.idle >= 0 {
		return nil
	}
	return r.Fake.Rewind(ctx, from, progress)
}

// A rewind that changed nothing counts as failed, because the WAL still diverges.
func TestRewindWithoutEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubbleWith(t, map[string]any{"failsafe_mode": false,
			"postgresql": map[string]any{"use_pg_rewind": true}})
		defer b.stop()
		fakes := map[string]*fakepg.Fake{"a": b.make("a"), "b": b.make("b")}
		fakepg.ConnectPeers(fakes)
		for name, f := range fakes {
			b.nodes[name].control = &idleRewind{f, 1}
			b.start(name)
		}
		b.until("healthy", 20*time.Second, b.healthy)
		old, other := b.leader(), b.replica()
		other.fake.UpdateState(func(s *fakepg.FakeState) { s.Partitioned = true })
		require.True(t, old.fake.WriteWAL(1000))
		old.store.Inject(faultydcs.Hang, 0)
		b.until("the other member is the leader", time.Minute, func() bool { return b.leader() == other })
		other.fake.UpdateState(func(s *fakepg.FakeState) { s.Partitioned = false })
		old.store.Clear()
		b.until("the old leader follows", time.Minute, b.healthy)
		require.Contains(t, old.logged.String(),
			"pg_rewind had no effect")
		require.Equal(t, other.fake.State().LSN, old.fake.State().LSN)
	})
}

// backupRewind takes a base backup in place of pg_rewind.
type backupRewind struct{ *fakepg.Fake }

func (r backupRewind) Capabilities() postgres.Capabilities { return postgres.AllCapabilities(r) }

func (r backupRewind) Rewind(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) error {
	progress(postgres.Progress{Method: "basebackup"})
	return r.Fake.Rewind(ctx, from, progress)
}

func TestBaseBackupIsNotLoggedAsRewind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubbleWith(t, map[string]any{"failsafe_mode": false,
			"postgresql": map[string]any{"use_pg_rewind": true}})
		defer b.stop()
		fakes := map[string]*fakepg.Fake{"a": b.make("a"), "b": b.make("b")}
		fakepg.ConnectPeers(fakes)
		for name, f := range fakes {
			b.nodes[name].control = backupRewind{f}
			b.start(name)
		}
		b.until("healthy", 20*time.Second, b.healthy)
		old, other := b.leader(), b.replica()
		other.fake.UpdateState(func(s *fakepg.FakeState) { s.Partitioned = true })
		require.True(t, old.fake.WriteWAL(1000))
		old.store.Inject(faultydcs.Hang, 0)
		b.until("the other member is the leader", time.Minute, func() bool { return b.leader() == other })
		other.fake.UpdateState(func(s *fakepg.FakeState) { s.Partitioned = false })
		old.store.Clear()
		b.until("the old leader follows", time.Minute, b.healthy)
		require.NotContains(t, old.logged.String(), "rewound data directory")
		require.Contains(t, old.logged.String(), "replaced data directory with a base backup")
	})
}
