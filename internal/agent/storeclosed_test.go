package agent_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent"
)

// ended waits for Run's result.
func ended(t *testing.T, n *bubbleNode) error {
	t.Helper()
	select {
	case err := <-n.done:
		return err
	case <-time.After(2 * time.Minute):
		t.Fatal("Run did not return")
		return nil
	}
}

// If the store is closed during Run, the lease cannot be renewed, so Run stops PostgreSQL gracefully and returns
// dcs.ErrClosed.
func TestStoreClosedDuringRun(t *testing.T) {
	for what, of := range map[string]func(*bubble) *bubbleNode{
		"leader": (*bubble).leader, "replica": (*bubble).replica,
	} {
		for _, failsafe := range []bool{false, true} {
			t.Run(what, func(t *testing.T) {
				inBubble(t, map[string]any{"failsafe_mode": failsafe}, func(t *testing.T, b *bubble) {
					n := of(b)
					began := time.Now()
					require.NoError(t, n.store.Close())
					err := ended(t, n)
					require.ErrorIs(t, err, dcs.ErrClosed)
					require.ErrorContains(t, err, "after Run has returned")
					require.Less(t, time.Since(began), 10*time.Second)
					require.Nil(t, n.fake.Process())
					n.store = b.server.Open("/service/demo")
					n.through = nil
					b.start(n.name)
					b.until("another member is the leader", 30*time.Second, b.healthy)
				})
			})
		}
	}
}

// If the store is closed right after the context is canceled, only the leader returns an error, because it could not
// hand over.
func TestStoreClosedBeforeRunReturns(t *testing.T) {
	inBubble(t, nil, func(t *testing.T, b *bubble) {
		for what, n := range map[string]*bubbleNode{"replica": b.replica(), "leader": b.leader()} {
			n.cancel()
			require.NoError(t, n.store.Close())
			if err := ended(t, n); what == "leader" {
				require.ErrorIs(t, err, dcs.ErrClosed)
			} else {
				require.NoError(t, err)
			}
			require.Nil(t, n.fake.Process())
			n.store = b.server.Open("/service/demo")
			n.through = nil
			b.start(n.name)
		}
	})
}

// CheckName does not wait for a closed store.
func TestStoreClosedBeforeRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := complete()
		require.NoError(t, c.Store.Close())
		node, err := agent.New(c)
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, node.CheckName(ctx), dcs.ErrClosed)
		require.NoError(t, ctx.Err())
	})
}
