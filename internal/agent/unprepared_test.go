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
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// withStateFile makes a node start with the given state file.
func withStateFile(t *testing.T, n *bubbleNode, text string) {
	t.Helper()
	n.prepare = func(*agent.Node) {
		require.NoError(t, os.WriteFile(filepath.Join(n.stateDir, "state.json"), []byte(text), 0o600))
	}
}

// A node with an unfinished bootstrap joins another cluster and later becomes its leader. The old bootstrap must not resume: its
// scripts would run in production, and a failure would discard the cluster.
func TestUnpreparedIsOfOneCluster(t *testing.T) {
	for what, text := range map[string]string{
		"another cluster": `{"format":1,"system_id":"6999999999999999999","bootstrap_incomplete":true}`,
		"no identifier":   `{"format":1,"bootstrap_incomplete":true}`,
		// The data directory has been emptied since.
		"the same identifier": `{"format":1,"system_id":"7000000000000000001","bootstrap_incomplete":true}`,
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBubble(t)
				defer b.stop()
				fakepg.ConnectPeers(map[string]*fakepg.Fake{"a": b.make("a"), "b": b.make("b")})
				n := b.nodes["b"]
				delete(b.nodes, "b")
				b.start("a")
				b.until("created", 20*time.Second, func() bool { return b.leader() != nil })
				b.nodes["b"] = n
				withStateFile(t, n, text)
				n.fake.FailMethod("PrepareCluster", errors.New("post_bootstrap: the table exists"))
				b.start("b")
				b.until("healthy", 20*time.Second, b.healthy)
				require.NotContains(t, n.state(t), "bootstrap_incomplete")
				b.ask("a", "b")
				b.until("b is the leader", 30*time.Second, func() bool { return b.leader() == n && b.healthy() })
				<-time.After(time.Minute)
				require.Zero(t, calls(n, "PrepareCluster"))
				require.Equal(t, n, b.leader())
			})
		})
	}
}

// An agent that was killed while creating a new cluster's users resumes after a restart. A failure then keeps the
// cluster, which may already be in use.
func TestUnpreparedIsNotUndoneByAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a")
		defer b.stop()
		a := b.nodes["a"]
		b.until("created", 20*time.Second, func() bool { return b.leader() != nil })
		a.node.Detach()
		require.NoError(t, <-a.done)
		require.Equal(t, 1, calls(a, "PrepareCluster"))
		withStateFile(t, a, `{"format":1,"system_id":"7000000000000000001","bootstrap_incomplete":true}`)
		a.fake.FailMethod("PrepareCluster", errors.New("post_bootstrap: too many clients"))
		b.start("a")
		b.until("user creation was retried", 20*time.Second, func() bool { return calls(a, "PrepareCluster") == 2 })
		<-time.After(time.Minute)
		synctest.Wait()
		require.Same(t, a, b.leader())
		require.Equal(t, postgres.DataReady, a.node.Report().Server.Data)
		require.Zero(t, calls(a, "AbandonCluster"))
		require.True(t, passesHealthCheck(a, "/primary"))
		tries := calls(a, "PrepareCluster")
		require.Greater(t, tries, 2)
		require.LessOrEqual(t, tries, 5, "retries must back off")
		a.fake.FailMethod("PrepareCluster", nil)
		b.until("the users are created", 2*time.Minute, func() bool { return calls(a, "PrepareCluster") > tries })
		<-time.After(10 * time.Minute)
		require.Equal(t, tries+1, calls(a, "PrepareCluster"))
		require.NotContains(t, a.state(t), "bootstrap_incomplete")
	})
}

// A member that loses its lease before it has created the users restarts as a standby, and is then promoted. It must still
// create them, or no other member can ever join.
func TestUnpreparedResumesAfterOwnPromotion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubbleWith(t, map[string]any{"failsafe_mode": false})
		defer b.stop()
		b.make("a")
		a := b.nodes["a"]
		a.fake.DelayMethod("PrepareCluster", 20*time.Second) // longer than the lease
		a.fake.FailMethod("PrepareCluster", errors.New("the server was stopped"))
		b.start("a")
		b.until("user creation starts", 20*time.Second, func() bool { return calls(a, "PrepareCluster") == 1 })
		a.store.Inject(faultydcs.Hang, 0)
		b.until("the member is a standby", time.Minute, func() bool {
			s := a.node.Report().Server
			return s.Responding && s.Role == postgres.RoleReplica
		})
		a.fake.DelayMethod("PrepareCluster", 0)
		a.fake.FailMethod("PrepareCluster", nil)
		a.store.Clear()
		b.until("user creation resumes", time.Minute, func() bool { return calls(a, "PrepareCluster") == 2 })
		require.Equal(t, 1, calls(a, "Promote"))
	})
}

// A timeline of another member shows that the cluster is in use, even if a Patroni member was promoted and the promotion is
// unidentified.
func TestUnpreparedEndsWithTheFirstTimeline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a")
		defer b.stop()
		a := b.nodes["a"]
		b.until("created", 20*time.Second, func() bool { return b.leader() != nil })
		a.node.Detach()
		require.NoError(t, <-a.done)
		a.fake.UpdateState(func(s *fakepg.FakeState) {
			s.Timeline, s.History = 2, wal.History{Tip: 2, Switches: []wal.Switch{{Timeline: 1, LSN: s.LSN}}}
		})
		withStateFile(t, a, `{"format":1,"system_id":"7000000000000000001","bootstrap_incomplete":true}`)
		b.start("a")
		b.until("the member is the leader", 20*time.Second, func() bool { return b.leader() == a })
		<-time.After(time.Minute)
		require.Equal(t, 1, calls(a, "PrepareCluster"), "only the first agent may create the users")
		require.NotContains(t, a.state(t), "bootstrap_incomplete")
		require.Contains(t, a.logged.String(), "post_bootstrap")
	})
}

// Failing user creation does not delay the restart of a crashed primary.
func TestUnpreparedDoesNotDelayARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a")
		defer b.stop()
		a := b.nodes["a"]
		b.until("created", 20*time.Second, func() bool { return b.leader() != nil })
		a.node.Detach()
		require.NoError(t, <-a.done)
		withStateFile(t, a, `{"format":1,"system_id":"7000000000000000001","bootstrap_incomplete":true}`)
		a.fake.FailMethod("PrepareCluster", errors.New("post_bootstrap: too many clients"))
		b.start("a")
		b.until("user creation was retried four times", 5*time.Minute, func() bool { return calls(a, "PrepareCluster") == 5 })
		a.fake.Process().Signal(syscall.SIGKILL)
		took := b.until("the primary accepts writes again", time.Minute, func() bool { return a.fake.WriteWAL(1) })
		require.Less(t, took, time.Second)
	})
}

// A completed bootstrap is saved as soon as the disk allows, and is not repeated.
func TestPreparedStateIsPersisted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t)
		defer b.stop()
		b.make("a")
		a := b.nodes["a"]
		a.fake.DelayMethod("PrepareCluster", time.Second)
		b.start("a")
		b.until("user creation starts", 20*time.Second, func() bool { return calls(a, "PrepareCluster") == 1 })
		obstacle := filepath.Join(a.stateDir, "state.json.tmp")
		require.NoError(t, os.Remove(obstacle))
		require.NoError(t, os.Mkdir(obstacle, 0o700))
		<-time.After(10 * time.Second)
		require.Contains(t, a.state(t), "bootstrap_incomplete")
		require.Same(t, a, b.leader())
		require.NoError(t, os.Remove(obstacle))
		<-time.After(10 * time.Second)
		synctest.Wait()
		require.NotContains(t, a.state(t), "bootstrap_incomplete")
		require.Equal(t, 1, calls(a, "PrepareCluster"))
	})
}

func (n *bubbleNode) state(t *testing.T) string {
	b, err := os.ReadFile(filepath.Join(n.stateDir, "state.json"))
	require.NoError(t, err)
	return string(b)
}
