package agent_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
)

// readStore counts a node's reads.
type readStore struct {
	dcs.Store
	reads atomic.Int64
}

func (s *readStore) Read(ctx context.Context) (dcs.Snapshot, error) {
	s.reads.Add(1)
	return s.Store.Read(ctx)
}

// newIdle returns an idle, healthy cluster of three, and each member's read counter.
func newIdle(t *testing.T) (*bubble, map[string]*readStore) {
	b := newBubbleWith(t, map[string]any{"ttl": 30, "loop_wait": 10, "retry_timeout": 10})
	stores, fakes := map[string]*readStore{}, map[string]*fakepg.Fake{}
	for _, name := range []string{"a", "b", "c"} {
		fakes[name] = b.make(name)
		n := b.nodes[name]
		stores[name] = &readStore{Store: n.store}
		n.through = stores[name]
	}
	fakepg.ConnectPeers(fakes)
	for name := range fakes {
		b.start(name)
	}
	b.until("healthy", time.Minute, b.healthy)
	<-time.After(5 * time.Minute) // Let the new cluster settle.
	return b, stores
}

// In an idle cluster, each member, including the leader, reads the DCS once per lease renewal.
func TestIdleCost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, stores := newIdle(t)
		defer b.stop()
		for _, s := range stores {
			s.reads.Store(0)
		}
		const minutes = 20
		<-time.After(minutes * time.Minute)
		for name, s := range stores {
			require.InDelta(t, 6, float64(s.reads.Load())/minutes, 0.2, "reads per minute by %s with leader %s", name,
				b.leader().name)
		}
	})
}

// A leader does not mistake another client's change of the lease record for its own renewal, and reads immediately.
func TestLeaseDeletedUnderItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, stores := newIdle(t)
		defer b.stop()
		l := b.leader()
		leaderReads := &stores[l.name].reads
		leaderReads.Store(0)
		b.until("the leader renews the lease", 11*time.Second, func() bool { return leaderReads.Load() > 0 })
		<-time.After(3 * time.Second)
		leaderReads.Store(0)
		_, err := b.server.Open("/service/demo").Commit(t.Context(),
			dcs.Txn{Then: []dcs.Op{dcs.Delete(lease.KeyLease)}})
		require.NoError(t, err)
		b.until("the leader reads the DCS", time.Second, func() bool { return leaderReads.Load() > 0 })
		b.until("the cluster has a leader again", 2*time.Minute, b.healthy)
	})
}
