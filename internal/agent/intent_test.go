package agent_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// others are the members that do not lead, ascending by name.
func (b *bubble) others() []*bubbleNode {
	var out []*bubbleNode
	l := b.leader()
	for _, name := range []string{"a", "b", "c"} {
		if n := b.nodes[name]; n != nil && n != l {
			out = append(out, n)
		}
	}
	return out
}

// ask writes a request into the key failover.
func (b *bubble) ask(leader, candidate string) {
	b.t.Helper()
	n := b.nodes[candidate]
	c, err := n.node.ReadCluster(b.t.Context())
	require.NoError(b.t, err)
	f := c.Failover
	f.Leader, f.Candidate = leader, candidate
	require.NoError(b.t, n.node.WriteFailover(b.t.Context(), f, nil))
}

func refuse(n *bubbleNode) {
	n.scripts.set(func(s *bubbleScripts) {
		s.prePromote = func(context.Context) error { return errors.New("exit status 1") }
	})
}

func (n *bubbleNode) state(t *testing.T) string {
	b, err := os.ReadFile(filepath.Join(n.stateDir, "state.json"))
	require.NoError(t, err)
	return string(b)
}

// A promotion that pre_promote refused was never ordered: when another member's has taken the same timeline number, and
// this one's server stops and comes back, its WAL is not taken for a promotion of its own.
func TestRefusedPromotionLeavesNoIntent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b", "c")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		refuses, other := b.others()[0], b.others()[1]
		refuse(refuses)
		b.ask(b.leader().name, refuses.name)
		b.until("it refuses", 10*time.Second, func() bool { return refuses.node.Report().Unfit != "" })
		require.NotContains(t, refuses.state(t), `"intent"`)
		b.ask("", other.name)
		b.until("another one leads", 40*time.Second, func() bool {
			l := b.leader()
			return l != nil && l.fake.State().Timeline == 2
		})
		b.until("healthy", 20*time.Second, b.healthy)
		require.NotSame(t, refuses, b.leader())
		copies := calls(refuses, "Clone")
		require.NoError(t, refuses.guard.Stop(t.Context(), fence.ModeFast))
		b.until("it is down", 5*time.Second, func() bool { return !b.healthy() })
		for _, p := range refuses.node.Report().Promotions {
			require.NotEqual(t, refuses.name, p.Maker())
		}
		b.until("it is back", 20*time.Second, b.healthy)
		require.Equal(t, copies, calls(refuses, "Clone"), "a healthy replica is not copied anew")
	})
}

// A guard that refuses ends a promotion after its intent was written: nothing was ordered, and the intent is forgotten
// before the server follows another. At the guard's consent it is on disk.
func TestRefusedByTheGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b", "c")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		n, other := b.others()[0], b.others()[1]
		other.fake.Delay("Promote", 50*time.Millisecond) // or the loop may act on a look of the very instant before
		var asked atomic.Int32
		n.guard.OnPromote = func() error {
			asked.Add(1)
			require.Contains(t, n.state(t), `"intent"`, "it is durable before anything may promote")
			return fence.ErrNoEpoch
		}
		other.guard.OnPromote = func() error {
			require.Contains(t, other.state(t), `"intent"`, "it is durable before anything may promote")
			return nil
		}
		old := b.leader()
		b.ask(old.name, n.name)
		b.until("another one leads", 60*time.Second, func() bool {
			return b.leader() != nil && b.leader() != n && b.leader().fake.State().Timeline == 2 && b.healthy()
		})
		require.EqualValues(t, 3, asked.Load())
		require.NotContains(t, n.state(t), `"intent"`)
		copies := calls(n, "Clone")
		require.NoError(t, n.guard.Stop(t.Context(), fence.ModeFast))
		b.until("it is down", 5*time.Second, func() bool { return !b.healthy() })
		b.until("it is back", 20*time.Second, b.healthy)
		require.Equal(t, copies, calls(n, "Clone"))
	})
}

// crashing is a server that dies at the end of its next promotion, before anybody has seen it.
type crashing struct {
	*postgrestest.Fake
	armed atomic.Bool
	then  func()
}

func (c *crashing) Promote(ctx context.Context) error {
	if err := c.Fake.Promote(ctx); err != nil || !c.armed.Swap(false) {
		return err
	}
	c.then()
	c.Process().Signal(syscall.SIGKILL)
	return postgres.ErrNotRunning
}

// named is the promotion of timeline 2 as a node tells it.
func (n *bubbleNode) named() string {
	for _, p := range n.node.Report().Promotions {
		if p.Timeline == 2 {
			return p.Maker()
		}
	}
	return ""
}

// A promotion that came about, and whose server died before anybody saw it, is never forgotten (hazards B10, D4): the
// node says that timeline 2 is its own, stopped, and running as a replica after the fence. The next leader's timeline
// has the same number, so the node is copied anew instead of streaming.
func TestUnseenPromotionIsNotForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubbleWith(t, map[string]any{"failsafe_mode": false})
		fakes := map[string]*postgrestest.Fake{}
		crash := map[string]*crashing{}
		for _, name := range []string{"a", "b", "c"} {
			fakes[name] = b.make(name)
			n := b.nodes[name]
			crash[name] = &crashing{Fake: n.fake, then: func() { n.store.Inject(memory.Hang, 0) }}
			n.control = crash[name]
		}
		postgrestest.Join(fakes)
		for name := range b.nodes {
			b.start(name)
		}
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		n, other := b.others()[0], b.others()[1]
		crash[n.name].armed.Store(true)
		b.ask(b.leader().name, n.name)
		b.until("it died", 10*time.Second, func() bool {
			return n.fake.Process() == nil && n.fake.State().Timeline == 2
		})
		b.until("it has looked", 10*time.Second, func() bool { return !n.node.Report().Server.Answered })
		require.Equal(t, n.name, n.named(), "whoever asks hears it at once, stopped")
		b.until("it runs read-only", 20*time.Second, func() bool {
			r := n.node.Report()
			return r.Server.Answered && r.Server.Role == postgres.RoleReplica
		})
		require.Equal(t, n.name, n.named(), "a replica on the timeline that it made itself")
		b.ask("", other.name)
		b.until("another one leads", 30*time.Second, func() bool { return b.leader() != nil && b.leader() != n })
		require.EqualValues(t, 2, b.leader().fake.State().Timeline, "the same number")
		copies := calls(n, "Clone")
		n.store.Clear()
		b.until("healthy", 40*time.Second, b.healthy)
		require.Equal(t, copies+1, calls(n, "Clone"))
		require.Equal(t, b.leader().name, n.named())
		require.NotContains(t, n.state(t), `"intent"`)
	})
}

// A replica whose position changes while pre_promote runs is not promoted by what was decided before: it is decided
// anew, for where it is then.
func TestMovedWhilePrePromoteRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		old, n := b.leader(), b.others()[0]
		n.fake.Delay("Promote", 50*time.Millisecond)
		var asked atomic.Int32
		n.scripts.set(func(s *bubbleScripts) {
			s.prePromote = func(context.Context) error {
				if asked.Add(1) == 1 {
					n.fake.Update(func(s *postgrestest.FakeState) { s.LSN += 100 }) // from the archive, say
					<-time.After(5 * time.Second)                                   // the loop looks meanwhile
				}
				return nil
			}
		})
		b.ask(old.name, n.name)
		b.until("it leads", 20*time.Second, func() bool { return b.leader() == n })
		require.EqualValues(t, 2, asked.Load())
		require.Equal(t, 1, calls(n, "Promote"))
		b.until("healthy", 20*time.Second, b.healthy)
	})
}
