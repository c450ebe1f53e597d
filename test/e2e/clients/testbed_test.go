package clients

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

const proxyPort = 5432

// testbed is a cluster of three members and a proxy, each on its own machine, under load.
type testbed struct {
	t        *testing.T
	c        *initrig.Cluster
	members  []*initrig.Member
	leader   *initrig.Member // as of the last recovery
	proxy    *initrig.Member // a machine that runs only the proxy
	observer *observer
	load     *load
}

// newTestbed passes options to pgregent init.
func newTestbed(t *testing.T, options ...string) *testbed {
	b := &testbed{t: t, c: initrig.New(t)}
	machines := rig.NewSwitch(t, 4)
	for i, machine := range machines[:3] {
		m := b.c.NewMember(fmt.Sprint("pg", i+1))
		m.Namespace, m.Host = machine, machine.Address(1)
		if i == 0 {
			m.Init(options...)
		} else {
			m.StartJoin()
			m.AwaitReady()
		}
	}
	b.members = slices.Clone(b.c.Members)
	b.leader = b.c.AwaitHealthy()
	b.c.Exec(`CREATE USER app PASSWORD 'secret'; CREATE TABLE commits (id bigint PRIMARY KEY); GRANT INSERT ON commits TO app`)

	b.proxy = b.c.NewMember("proxy")
	b.c.Members = b.members
	b.proxy.Namespace, b.proxy.Host = machines[3], machines[3].Address(1)
	require.NoError(t, os.Mkdir(b.proxy.Dir, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(b.proxy.Dir, "token"), []byte(b.leader.Run("token", "create", "--proxy")), 0o600))
	b.startProxy()
	b.load = startLoad(t, b.leader, b.proxy.Host)
	b.load.awaitCommits(t)
	b.observer = startObserver(t, b.members)
	rig.Eventually(t, initrig.Timeout, "the observer sees the leader", func() bool { return b.observer.latest().holder == b.leader })
	return b
}

func (b *testbed) startProxy() {
	b.proxy.Launch("proxy", "--token-file", filepath.Join(b.proxy.Dir, "token"), "--state-file", filepath.Join(b.proxy.Dir, "state"),
		"--listen", fmt.Sprintf("%s:%d", b.proxy.Host, proxyPort))
}

// standbys returns the members other than the leader.
func (b *testbed) standbys() []*initrig.Member {
	return slices.DeleteFunc(slices.Clone(b.members), func(m *initrig.Member) bool { return m == b.leader })
}

// cut is a partition between the proxy and a member.
type cut struct {
	member  *initrig.Member
	onlyAPI bool // PostgreSQL remains reachable
}

func (c cut) String() string {
	if c.onlyAPI {
		return "the API of " + c.member.Name
	}
	return c.member.Name
}

// partitionProxy silently drops packets between the proxy and a member, and returns the function that ends this.
func (b *testbed) partitionProxy(c cut) (heal func()) {
	b.observer.setInaudible(c.member)
	began := time.Now()
	rule := "to " + b.proxy.Host
	if c.onlyAPI {
		rule += fmt.Sprint(" ipproto tcp sport ", c.member.APIPort)
	}
	require.NoError(b.t, c.member.Namespace.IP("rule add "+rule+" blackhole"))
	return func() {
		require.NoError(b.t, c.member.Namespace.IP("rule delete "+rule+" blackhole"))
		b.observer.endInterruption(c.member, began)
	}
}

// signalAll sends a signal to all processes of a member.
func signalAll(m *initrig.Member, signal syscall.Signal) {
	for _, pid := range m.PIDs() {
		_ = syscall.Kill(pid, signal)
	}
}

// awaitSuccessor waits until a member other than the leader accepts writes.
func (b *testbed) awaitSuccessor() {
	b.t.Helper()
	rig.Eventually(b.t, initrig.Timeout, "another member accepts writes", func() bool {
		e := b.observer.latest()
		return e.holder != b.leader && !e.writableAt.IsZero()
	})
}

// recover starts the members that are down, and waits for two synchronous standbys and for commits.
func (b *testbed) recover() {
	b.t.Helper()
	for _, m := range b.members {
		if !m.Running() {
			m.Start()
		}
	}
	// The DCS and pg_stat_replication can still show the state from before the fault.
	healedAt := time.Now()
	for _, m := range b.members {
		rig.Eventually(b.t, initrig.Timeout, m.Name+" is in service", func() bool { return b.observer.wasInServiceSince(m, healedAt) })
	}
	require.True(b.t, initrig.Await(func() bool {
		b.leader = b.c.AwaitHealthy()
		var standbys int
		err := b.queryLeader("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", &standbys)
		return err == nil && standbys == 2 && b.observer.latest().holder == b.leader
	}), "the leader has two standbys")
	b.load.awaitCommits(b.t)
}

// queryLeader runs a query that returns one value, without the proxy.
func (b *testbed) queryLeader(sql string, result any, args ...any) error {
	ctx, cancel := context.WithTimeout(b.t.Context(), 30*time.Second)
	defer cancel()
	conn, err := b.leader.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	return conn.QueryRow(ctx, sql, args...).Scan(result)
}
