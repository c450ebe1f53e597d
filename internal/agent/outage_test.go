package agent_test

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func (n *bubbleNode) says(text string) bool {
	return slices.ContainsFunc(n.node.Report().Problems, func(p string) bool { return strings.Contains(p, text) })
}

// Why PostgreSQL does not run is shown until it does, whether it said so itself or could not be started at all.
func TestWhyPostgresDoesNotRunIsShown(t *testing.T) {
	for name, trouble := range map[string]func(f *postgrestest.Fake, text string){
		"it says so": func(f *postgrestest.Fake, text string) {
			f.Update(func(s *postgrestest.FakeState) { s.Broken = text })
		},
		"there is no start": func(f *postgrestest.Fake, text string) { f.Fail("Command", failure(text)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBubble(t, "a")
				defer b.stop()
				b.until("healthy", 20*time.Second, b.healthy)
				a := b.nodes["a"]
				require.Empty(t, a.node.Report().Problems)
				trouble(a.fake, "PANIC: no space")
				a.fake.Process().Signal(syscall.SIGKILL)
				b.until("it is shown", 10*time.Second, func() bool {
					return a.says("PostgreSQL does not run: PANIC: no space")
				})
				trouble(a.fake, "")
				b.until("it is over", time.Minute, func() bool {
					return b.healthy() && len(a.node.Report().Problems) == 0
				})
			})
		})
	}
}

func failure(text string) error {
	if text == "" {
		return nil
	}
	return errors.New(text)
}

// A leader whose PostgreSQL cannot be started again hands over at once where somebody healthy is there, also when no
// process came about (garbage in postmaster.pid, a missing program).
func TestLeaderThatCannotStartHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b", "c")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		old := b.leader()
		old.fake.Fail("Command", errors.New("postmaster.pid holds no process number"))
		old.fake.Process().Signal(syscall.SIGKILL)
		took := b.until("another leads", 20*time.Second, func() bool { l := b.leader(); return l != nil && l != old })
		require.Less(t, took, 3*time.Second)
		require.True(t, old.says("postmaster.pid holds no process number"))
		before := len(old.fake.Calls())
		<-time.After(time.Minute)
		tries := 0
		for _, c := range old.fake.Calls()[before:] {
			if c.Method == "Command" {
				tries++
			}
		}
		require.Less(t, tries, 10, "the pauses grow")
		old.fake.Fail("Command", nil)
		b.until("it is back without a hand", time.Minute, b.healthy)
	})
}

// A leader without room for its WAL hands over while it can still be shut down in order, says so, and is a candidate
// again when there is room.
func TestFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		old := b.leader()
		disk := func(n *bubbleNode, d postgres.Disk) {
			d.Name, d.Path, d.Size, d.Need = "wal", "/wal", 1<<30, 32<<20
			n.fake.Update(func(s *postgrestest.FakeState) { s.Disks = []postgres.Disk{d} })
		}
		for _, full := range []postgres.Disk{{Free: 31 << 20}, {Free: 1 << 30, ReadOnly: true},
			{Free: 1 << 30, NoFiles: true}} {
			old = b.leader()
			disk(old, full)
			b.until("another leads", 20*time.Second, func() bool {
				l := b.leader()
				return l != nil && l != old && b.healthy()
			})
			require.True(t, old.says("the file system of /wal "), old.node.Report().Problems)
			disk(old, postgres.Disk{Free: 33 << 20, ReadOnly: full.ReadOnly, NoFiles: full.NoFiles})
			<-time.After(10 * time.Second)
			require.True(t, old.says("the file system of /wal "), "a little room is not enough")
			disk(old, postgres.Disk{Free: 100 << 20})
			b.until("it is over", 20*time.Second, func() bool {
				return len(old.node.Report().Problems) == 0 && old.node.Report().Unfit == ""
			})
		}
	})
}

// After a power cut without the last leader, whoever takes the lease starts its server as a replica, to promote it.
// When that goes on recovering for longer than primary_start_timeout, another member gets its turn.
func TestReplicaThatRecoversForEverHandsOver(t *testing.T) {
	inBubble(t, map[string]any{"primary_start_timeout": 20}, func(t *testing.T, b *bubble) {
		lost := b.leader()
		var back []*bubbleNode
		for _, name := range []string{"a", "b", "c"} {
			if n := b.nodes[name]; n != lost {
				n.cancel()
				require.NoError(t, <-n.done)
				back = append(back, n)
			}
		}
		lost.cancel()
		require.NoError(t, <-lost.done)
		slow, other := back[0], back[1]
		slow.fake.Update(func(s *postgrestest.FakeState) { s.StartTime = 1000 * time.Hour })
		b.start(slow.name)
		b.start(other.name)
		b.until("another one leads", 2*time.Minute, func() bool { return b.leader() == other })
		slow.fake.Update(func(s *postgrestest.FakeState) { s.StartTime = time.Second })
		b.start(lost.name)
		b.until("healthy", 3*time.Minute, b.healthy)
	})
}

// A replica that starts up waits for WAL of its leader. When another member leads meanwhile it is started anew, to get
// it from there.
func TestReplicaThatStartsFollowsTheNextLeader(t *testing.T) {
	inBubble(t, nil, func(t *testing.T, b *bubble) {
		old, slow := b.leader(), b.replica()
		slow.fake.Update(func(s *postgrestest.FakeState) { s.StartTime = 1000 * time.Hour })
		slow.fake.Process().Signal(syscall.SIGKILL)
		b.until("it starts", 10*time.Second, func() bool {
			return slow.node.Report().State == cluster.StateStarting && slow.fake.Process() != nil
		})
		slow.fake.Update(func(s *postgrestest.FakeState) { s.StartTime = time.Second })
		old.cancel()
		require.NoError(t, <-old.done)
		b.until("another one leads", 20*time.Second, func() bool { return b.leader() != nil })
		b.until("it follows that one", time.Minute, func() bool {
			return slow.node.Report().State == cluster.StateRunning
		})
		b.start(old.name)
		b.until("healthy", time.Minute, b.healthy)
	})
}

// Where nobody leads for longer than a failover takes, each member shows why it does not, until somebody does.
func TestWhyNobodyLeadsIsShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b", "c")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		b.until("the list is complete", 20*time.Second, func() bool { return len(b.listed()) == 3 })
		left := b.replica()
		for _, n := range b.nodes {
			b.down.set(true, n.name) // nobody reaches anybody
			if n != left {
				n.store.Inject(memory.Hang, 0)
			}
		}
		b.until("it is shown", time.Minute, func() bool { return left.says("votes") })
		require.Equal(t, string(policy.ReasonWaitVotes), left.node.Report().Reason)
		b.down.Clear()
		b.thaw()
		b.until("it is over", time.Minute, func() bool { return b.healthy() && len(left.node.Report().Problems) == 0 })
	})
}
