package process

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// ReadyTimeout is the timeout for servers to become ready after a start or restart.
// The Kubernetes API server can need more than a minute on a busy machine.
const ReadyTimeout = 3 * time.Minute

// ServerSpec describes the servers of one DCS.
type ServerSpec struct {
	// Name is the name of the calling package, for messages.
	Name string

	// PortCount is the number of ports per server.
	PortCount int

	// Command returns a server's command line. It may write configuration files to m.Dir.
	Command func(m *Member) (program string, args []string, err error)

	// Host is the listen address; the default is 127.0.0.1.
	Host string

	// EnterNamespace is passed on as Member.EnterNamespace.
	EnterNamespace func() error

	// Place, if not nil, returns the Host and EnterNamespace of server i.
	Place func(i int) (host string, enterNamespace func() error)

	// CheckReady returns nil once the server is ready.
	CheckReady func(ctx context.Context, m *Member) error
}

// Cluster is a set of running servers. Its methods report failures with T.Errorf, so they may be called from any
// goroutine.
type Cluster struct {
	T       testing.TB
	Members []*Member
	spec    ServerSpec
}

// Start starts the given number of servers, waits until they are ready, and kills them when the test finishes.
func (c *Cluster) Start(t testing.TB, k ServerSpec, servers int) {
	t.Helper()
	c.T, c.spec = t, k
	Start(t, k.Name, func(dir string) error { return c.start(dir, servers) }, c.stop)
}

func (c *Cluster) start(dir string, servers int) error {
	addrs, err := FreeAddrs(servers * c.spec.PortCount)
	if err != nil {
		return err
	}
	c.Members = nil
	for i := range servers {
		host, enter := c.spec.Host, c.spec.EnterNamespace
		if c.spec.Place != nil {
			host, enter = c.spec.Place(i)
		}
		m := &Member{Name: fmt.Sprintf("m%d", i), Addrs: addrs[i*c.spec.PortCount : (i+1)*c.spec.PortCount],
			EnterNamespace: enter}
		for j, a := range m.Addrs {
			m.Addrs[j] = strings.Replace(a, "127.0.0.1", cmp.Or(host, "127.0.0.1"), 1)
		}
		m.Dir = filepath.Join(dir, m.Name)
		c.Members = append(c.Members, m)
	}
	for _, m := range c.Members {
		if err := c.launch(m); err != nil {
			return err
		}
	}
	for _, m := range c.Members {
		if err := c.awaitReady(m); err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
	}
	return nil
}

func (c *Cluster) launch(m *Member) error {
	if err := os.MkdirAll(m.Dir, 0o700); err != nil {
		return err
	}
	program, args, err := c.spec.Command(m)
	if err != nil {
		return err
	}
	return m.Launch(program, args)
}

func (c *Cluster) awaitReady(m *Member) error {
	return m.AwaitReady(20*time.Millisecond, ReadyTimeout, func(ctx context.Context) error { return c.spec.CheckReady(ctx, m) })
}

// stop kills every server.
func (c *Cluster) stop() {
	for _, m := range c.Members {
		m.Kill()
		if c.T.Failed() {
			c.T.Logf("%s: the last lines of %s:\n%s", c.spec.Name, m.Name, m.LogTail(20))
		}
	}
}

// Kill sends SIGKILL to a server, if it is running, and waits for it to exit. Its data is kept.
func (c *Cluster) Kill(i int) { c.Members[i].Kill() }

// Freeze sends SIGSTOP to a server and waits until all its threads have stopped. The kernel still accepts connections
// and data for it, but it does not respond.
func (c *Cluster) Freeze(i int) { c.reportError("freeze", i, c.Members[i].Freeze()) }

// Thaw resumes a frozen server.
func (c *Cluster) Thaw(i int) { c.reportError("thaw", i, c.Members[i].Thaw()) }

// RestartWithin stops a server with SIGTERM, or SIGKILL after timeout, and starts it again with the same data and
// ports. It waits until the server is ready, which requires a quorum.
func (c *Cluster) RestartWithin(timeout time.Duration, i int) {
	m := c.Members[i]
	c.reportError("restart", i, m.Restart(timeout, func() error {
		if err := c.launch(m); err != nil {
			return err
		}
		return c.awaitReady(m)
	}))
}

func (c *Cluster) reportError(what string, i int, err error) {
	if err != nil {
		c.T.Errorf("%s: failed to %s member %s: %v", c.spec.Name, what, c.Members[i].Name, err)
	}
}
