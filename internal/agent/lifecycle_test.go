package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// A second Run fails immediately and does not affect the first.
func TestRunTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b")
		defer b.stop()
		<-time.After(time.Second)
		require.ErrorContains(t, b.nodes["a"].node.Run(t.Context()), "already called")
		b.until("healthy", 20*time.Second, b.healthy)
		require.ErrorContains(t, b.leader().node.Run(t.Context()), "already called")
		before := b.leader()
		before.cancel()
		b.until("another member is the leader", 20*time.Second, func() bool { l := b.leader(); return l != nil && l != before })
	})
}

// A leader stops gracefully even if the DCS refuses every request, because that needs no renewal.
func TestStopWhileTheStoreRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		l := b.leader()
		for _, n := range b.nodes {
			n.store.Inject(faultydcs.Refuse, 0, dcsclient.CallRead, dcsclient.CallCommit, dcsclient.CallOpenSession, dcsclient.CallRenew)
		}
		<-time.After(4 * time.Second) // a renewal is overdue
		began := time.Now()
		l.cancel()
		err := <-l.done
		l.done <- nil // for stop
		require.NoError(t, err)
		require.Less(t, time.Since(began), 10*time.Second)
		require.Nil(t, l.fake.Process())
	})
}
