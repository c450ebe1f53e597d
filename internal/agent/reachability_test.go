package agent_test

import (
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const unreached = "does not reach the REST API of this node"

// A member whose REST API is unreachable reports that, and no other member does.
func TestUnreachedMemberSaysSo(t *testing.T) {
	for what, of := range map[string]func(*bubble) *bubbleNode{
		"leader": (*bubble).leader, "replica": (*bubble).replica,
	} {
		t.Run(what, func(t *testing.T) {
			inBubble(t, nil, func(t *testing.T, b *bubble) { unreachTwice(t, b, of(b)) })
		})
	}
}

func unreachTwice(t *testing.T, b *bubble, n *bubbleNode) {
	for range 2 {
		b.down.set(true, n.name)
		b.until("it is shown", 6*time.Minute, func() bool { return n.says(unreached) })
		require.True(t, n.says("http://"+n.name+"/patroni (connection refused)"), n.node.Report().Problems)
		<-time.After(10 * time.Minute)
		for _, other := range b.nodes {
			require.Equal(t, other == n, other.says(unreached), other.name)
		}
		b.down.set(false, n.name)
		b.until("it is over", time.Minute, func() bool { return !n.says(unreached) })
	}
	require.Equal(t, 2, strings.Count(n.logged.String(), `msg="a problem needs attention"`), "once each time")
}

// An API that was never served is detected soon after the start.
func TestNeverServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t)
		defer b.stop()
		b.join("a", "b")
		b.down.set(true, "a", "b")
		b.start("a")
		b.start("b")
		b.until("both say so", 80*time.Second, func() bool {
			return b.nodes["a"].says(unreached) && b.nodes["b"].says(unreached)
		})
	})
}

// An address at which another member responds counts as unreachable.
func TestAddressOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t)
		defer b.stop()
		b.join("a", "b", "c")
		b.nodes["c"].api = "b"
		for _, name := range []string{"a", "b", "c"} {
			b.start(name)
		}
		b.until("c says so", 80*time.Second, func() bool {
			return b.nodes["c"].says(`http://b/patroni ("b" of the cluster "demo" answers there)`)
		})
		require.False(t, b.nodes["b"].says(unreached))
		require.False(t, b.nodes["a"].says(unreached))
	})
}

// Members with different scopes under one DCS prefix report that.
func TestAnotherScope(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t)
		defer b.stop()
		b.join("a", "b")
		b.nodes["b"].scope = "other"
		b.start("a")
		b.start("b")
		b.until("it is shown", 80*time.Second, func() bool {
			return b.nodes["a"].says("need the same scope") && b.nodes["b"].says("need the same scope")
		})
	})
}

// A detached member is not reported as unreachable, even while its key exists.
func TestGoneIsNotUnreached(t *testing.T) {
	inBubble(t, nil, func(t *testing.T, b *bubble) {
		<-time.After(time.Minute)
		gone := b.replica()
		gone.node.Detach()
		require.NoError(t, ended(t, gone))
		b.down.set(true, gone.name)
		<-time.After(10 * time.Minute)
		for _, n := range b.nodes {
			require.Empty(t, n.node.Report().Problems)
		}
		b.down.set(false, gone.name)
		b.start(gone.name)
		b.until("healthy", time.Minute, b.healthy)
		require.NotContains(t, gone.logged.String(), unreached)
	})
}

// A failed member is not published as unreachable either.
func TestLostIsNotUnreached(t *testing.T) {
	inBubble(t, map[string]any{"ttl": 600}, func(t *testing.T, b *bubble) {
		<-time.After(2 * time.Minute)
		lost := b.replica()
		lost.node.Detach()
		require.NoError(t, ended(t, lost))
		b.down.set(true, lost.name)
		lost.fake.Process().Signal(syscall.SIGKILL)
		for range 16 {
			<-time.After(30 * time.Second)
			for _, m := range b.leader().node.Report().Cluster.Members {
				require.Empty(t, m.Unreached, m.Name)
			}
		}
		require.Len(t, b.leader().node.Report().Cluster.Members, 3, "it is still in the store")
		b.down.set(false, lost.name)
		b.start(lost.name)
		b.until("healthy", time.Minute, b.healthy)
	})
}
