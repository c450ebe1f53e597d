package agent_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// remembers has a node begin with what an earlier agent wrote down.
func remembers(t *testing.T, n *bubbleNode, text string) {
	t.Helper()
	n.prepare = func(*agent.Node) {
		require.NoError(t, os.WriteFile(filepath.Join(n.stateDir, "state.json"), []byte(text), 0o600))
	}
}

// A node that once began to create a cluster joins another one, and leads that later: nothing of the old bootstrap is
// done to it. Its scripts would run in production, and a failure would throw the cluster away.
func TestUnpreparedIsOfOneCluster(t *testing.T) {
	for what, text := range map[string]string{
		"another cluster":    `{"system_id":"6999999999999999999","unprepared":true}`,
		"an earlier version": `{"unprepared":true}`,
		// and the directory was emptied since
		"the same identifier": `{"system_id":"7000000000000000001","unprepared":true}`,
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBubble(t)
				defer b.stop()
				postgrestest.Join(map[string]*postgrestest.Fake{"a": b.make("a"), "b": b.make("b")})
				n := b.nodes["b"]
				delete(b.nodes, "b")
				b.start("a")
				b.until("created", 20*time.Second, func() bool { return b.leader() != nil })
				b.nodes["b"] = n
				remembers(t, n, text)
				n.fake.Fail("PrepareCluster", errors.New("post_bootstrap: the table exists"))
				b.start("b")
				b.until("healthy", 20*time.Second, b.healthy)
				require.NotContains(t, n.state(t), "unprepared")
				b.ask("a", "b")
				b.until("b leads", 30*time.Second, func() bool { return b.leader() == n && b.healthy() })
				<-time.After(time.Minute)
				require.Zero(t, calls(n, "PrepareCluster"))
				require.Equal(t, n, b.leader())
			})
		})
	}
}

// An agent that was killed while it made the users of a new cluster goes on with it when it is back. When that fails,
// the cluster stays: somebody may use it already.
func TestUnpreparedIsNotUndoneByAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a")
		defer b.stop()
		a := b.nodes["a"]
		b.until("created", 20*time.Second, func() bool { return b.leader() != nil })
		a.node.Detach()
		require.NoError(t, <-a.done)
		require.Equal(t, 1, calls(a, "PrepareCluster"))
		remembers(t, a, `{"system_id":"7000000000000000001","unprepared":true}`)
		a.fake.Fail("PrepareCluster", errors.New("post_bootstrap: too many clients"))
		b.start("a")
		b.until("it has tried", 20*time.Second, func() bool { return calls(a, "PrepareCluster") == 2 })
		<-time.After(time.Minute)
		synctest.Wait()
		require.Same(t, a, b.leader())
		require.Equal(t, postgres.DataReady, a.node.Report().Server.Data)
		require.Zero(t, calls(a, "AbandonCluster"))
		tries := calls(a, "PrepareCluster")
		require.Greater(t, tries, 2)
		require.LessOrEqual(t, tries, 5, "with growing pauses")
		a.fake.Fail("PrepareCluster", nil)
		b.until("they are made", 2*time.Minute, func() bool { return calls(a, "PrepareCluster") > tries })
		<-time.After(10 * time.Minute)
		require.Equal(t, tries+1, calls(a, "PrepareCluster"))
		require.NotContains(t, a.state(t), "unprepared")
	})
}

// A later timeline than the first shows that the cluster is in use, whoever promoted it: no Patroni member says which
// promotion that was.
func TestUnpreparedEndsWithTheFirstTimeline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a")
		defer b.stop()
		a := b.nodes["a"]
		b.until("created", 20*time.Second, func() bool { return b.leader() != nil })
		a.node.Detach()
		require.NoError(t, <-a.done)
		a.fake.Update(func(s *postgrestest.FakeState) {
			s.Timeline, s.History = 2, wal.History{Tip: 2, Switches: []wal.Switch{{Timeline: 1, LSN: s.LSN}}}
		})
		remembers(t, a, `{"system_id":"7000000000000000001","unprepared":true}`)
		b.start("a")
		b.until("it leads", 20*time.Second, func() bool { return b.leader() == a })
		<-time.After(time.Minute)
		require.Equal(t, 1, calls(a, "PrepareCluster"), "by the first agent")
		require.NotContains(t, a.state(t), "unprepared")
		require.Contains(t, a.logged.String(), "users")
	})
}

// Users that cannot be made do not delay the restart of a primary that crashed.
func TestUnpreparedDoesNotDelayARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a")
		defer b.stop()
		a := b.nodes["a"]
		b.until("created", 20*time.Second, func() bool { return b.leader() != nil })
		a.node.Detach()
		require.NoError(t, <-a.done)
		remembers(t, a, `{"system_id":"7000000000000000001","unprepared":true}`)
		a.fake.Fail("PrepareCluster", errors.New("post_bootstrap: too many clients"))
		b.start("a")
		b.until("it has tried four times", 5*time.Minute, func() bool { return calls(a, "PrepareCluster") == 5 })
		a.fake.Process().Signal(syscall.SIGKILL)
		took := b.until("it takes writes again", time.Minute, func() bool { return a.fake.Write(1) })
		require.Less(t, took, time.Second)
	})
}

// That the users were made is written down as soon as the disk lets it be, and they are not made again.
func TestPreparedIsWrittenDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t)
		defer b.stop()
		b.make("a")
		a := b.nodes["a"]
		a.fake.Delay("PrepareCluster", time.Second)
		b.start("a")
		b.until("they are being made", 20*time.Second, func() bool { return calls(a, "PrepareCluster") == 1 })
		inTheWay := filepath.Join(a.stateDir, "state.json.tmp")
		require.NoError(t, os.Remove(inTheWay))
		require.NoError(t, os.Mkdir(inTheWay, 0o700))
		<-time.After(10 * time.Second)
		require.Contains(t, a.state(t), "unprepared")
		require.Same(t, a, b.leader())
		require.NoError(t, os.Remove(inTheWay))
		<-time.After(10 * time.Second)
		synctest.Wait()
		require.NotContains(t, a.state(t), "unprepared")
		require.Equal(t, 1, calls(a, "PrepareCluster"))
	})
}
