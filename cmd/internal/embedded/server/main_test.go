package server

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/testing/testserver/certs"
	"github.com/pgregent/pgregent/internal/testing/testserver/process"
)

// The test binary is also the server that its supervisors start.
func TestMain(m *testing.M) {
	if os.Getenv(embedded.ConfigEnv) != "" {
		Main()
		return
	}
	os.Exit(m.Run())
}

const (
	timeout = 2 * time.Minute
	prefix  = "/service/test"
)

// node is a real server under a real supervisor.
type node struct {
	embedded.Config
	t          *testing.T
	ca         *certs.Authority
	supervisor *embedded.Supervisor
	detach     func() error // stops the supervisor and returns its error
}

func newNode(t *testing.T, ca *certs.Authority, name string) *node {
	t.Helper()
	addrs, err := process.FreeAddrs(2)
	require.NoError(t, err)
	self, err := os.Executable()
	require.NoError(t, err)
	ca.IssueServerCert(name)
	n := &node{t: t, ca: ca, detach: func() error { return nil }, Config: embedded.Config{
		Name: name, Prefix: prefix, DataDir: filepath.Join(t.TempDir(), name), Program: self,
		Listen: addrs[0], ConnectAddress: addrs[0], PeerListen: addrs[1], PeerConnectAddress: addrs[1],
		CACert: ca.File("ca.crt"), Cert: ca.File(name + ".crt"), Key: ca.File(name + ".key"),
	}}
	t.Cleanup(func() {
		n.kill()
		if t.Failed() {
			text, _ := os.ReadFile(n.LogFile())
			lines := strings.Split(string(text), "\n")
			t.Logf("log of %s:\n%s", name, strings.Join(lines[max(0, len(lines)-25):], "\n"))
		}
	})
	return n
}

// newCluster returns a cluster whose members all vote.
func newCluster(t *testing.T, size int) []*node {
	t.Helper()
	first := newNode(t, certs.New(t), "m0")
	require.NoError(t, embedded.PrepareBootstrap(first.Config))
	first.start()
	all := []*node{first}
	for i := 1; i < size; i++ {
		all = append(all, first.admit(fmt.Sprint("m", i)))
	}
	awaitVoters(t, all...)
	return all
}

// admit starts a new member that joins through n.
func (n *node) admit(name string) *node {
	n.t.Helper()
	joiner := newNode(n.t, n.ca, name)
	require.NoError(n.t, embedded.PrepareJoin(joiner.Config, []string{n.ClientURL()}))
	joiner.start()
	return joiner
}

func (n *node) start() {
	n.t.Helper()
	s, err := embedded.NewSupervisor(n.Config, slog.New(slog.NewTextHandler(n.t.Output(), nil)).With("member", n.Name))
	require.NoError(n.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = s.Run(ctx)
	}()
	n.supervisor = s
	n.detach = func() error {
		cancel()
		<-done
		return err
	}
}

func (n *node) signal(s syscall.Signal) {
	if pid := embedded.ServerPID(n.Config); pid != 0 {
		_ = syscall.Kill(pid, s)
	}
}

// kill simulates the loss of the machine.
func (n *node) kill() {
	_ = n.detach()
	n.signal(syscall.SIGKILL)
	eventually(n.t, "the server exits", func() bool { return !embedded.IsServerRunning(n.Config) })
}

// try calls f with a client of this member only. It reports whether the member is a working voter and f succeeded.
func (n *node) try(f func(context.Context, *embedded.Client) error) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client, err := embedded.DialURLs(ctx, n.Config, []string{n.ClientURL()})
	if err != nil {
		return false
	}
	defer func() { _ = client.Close() }()
	return f(ctx, client) == nil
}

// do repeats try until it succeeds.
func (n *node) do(f func(context.Context, *embedded.Client) error) {
	n.t.Helper()
	eventually(n.t, n.Name+" serves a request", func() bool { return n.try(f) })
}

func (n *node) put(key, value string) {
	n.t.Helper()
	n.do(func(ctx context.Context, c *embedded.Client) error {
		_, err := c.Put(ctx, prefix+"/"+key, value)
		return err
	})
}

// get returns the value of a key, or "", and the ID of the cluster.
func (n *node) get(key string) (value string, clusterID uint64) {
	n.t.Helper()
	n.do(func(ctx context.Context, c *embedded.Client) error {
		r, err := c.Get(ctx, prefix+"/"+key)
		if err != nil {
			return err
		}
		clusterID = r.Header.ClusterId
		if len(r.Kvs) > 0 {
			value = string(r.Kvs[0].Value)
		}
		return nil
	})
	return value, clusterID
}

func (n *node) requireValue(key, want string) {
	n.t.Helper()
	got, _ := n.get(key)
	require.Equal(n.t, want, got)
}

// member returns the member with the name according to n, or the zero value.
func (n *node) member(name string) embedded.Member {
	members, _ := embedded.ListMembers(context.Background(), n.Config)
	m, _ := members.Find(name)
	return m
}

// awaitVoters waits until the nodes are the only members, serve requests, and have saved that list.
func awaitVoters(t testing.TB, all ...*node) {
	t.Helper()
	for _, n := range all {
		eventually(t, n.Name+" knows all voters", func() bool {
			known, _ := embedded.KnownMembers(n.Config)
			complete := len(known) == len(all) && len(known.Voters().ClientURLs()) == len(all)
			return complete && n.try(func(context.Context, *embedded.Client) error { return nil })
		})
	}
}

// raftLeader waits until one of the nodes is the raft leader, and returns it.
func raftLeader(t testing.TB, all []*node) *node {
	t.Helper()
	i := -1
	eventually(t, "there is a raft leader", func() bool {
		members, _ := embedded.ListMembers(context.Background(), all[0].Config)
		i = slices.IndexFunc(all, func(n *node) bool { m, _ := members.Find(n.Name); return m.RaftLeader })
		return i >= 0
	})
	return all[i]
}

func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	require.Eventually(t, ok, timeout, 50*time.Millisecond, what)
}
