package process

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// ReadyTimeout is the timeout for servers to become ready after a start or restart.
const ReadyTimeout = 60 * time.Second

// Kind describes the servers of one DCS.
type Kind struct {
	// Name is the name of the calling package, for messages.
	Name string

	// Ports is the number of ports per server.
	Ports int

	// Command returns a server's command line. It may write configuration files to m.Dir.
	Command func(m *Member) (program string, args []string, err error)

	// Host is the listen address; the default is 127.0.0.1.
	Host string

	// Enter is passed on as Member.Enter.
	Enter func() error

	// Ready returns nil once the server is ready.
	Ready func(ctx context.Context, m *Member) error
}

// Cluster is a set of running servers. Its methods report failures with T.Errorf, so they may be called from any
// goroutine.
type Cluster struct {
	T       testing.TB
	Members []*Member
	kind    Kind
}

// Start starts the given number of servers, waits until they are ready, and kills them when the test finishes.
func (c *Cluster) Start(t testing.TB, k Kind, servers int) {
	t.Helper()
	c.T, c.kind = t, k
	Start(t, k.Name, func(dir string) error { return c.start(dir, servers) }, c.stop)
}

func (c *Cluster) start(dir string, servers int) error {
	addrs, err := Ports(servers * c.kind.Ports)
	if err != nil {
		return err
	}
	if c.kind.Host != "" {
		for i, a := range addrs {
			addrs[i] = strings.Replace(a, "127.0.0.1", c.kind.Host, 1)
		}
	}
	c.Members = nil
	for i := range servers {
		m := &Member{Name: fmt.Sprintf("m%d", i), Addrs: addrs[i*c.kind.Ports : (i+1)*c.kind.Ports],
			Enter: c.kind.Enter}
		m.Dir = filepath.Join(dir, m.Name)
		c.Members = append(c.Members, m)
	}
	for _, m := range c.Members {
		if err := c.launch(m); err != nil {
			return err
		}
	}
	for _, m := range c.Members {
		if err := c.await(m); err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
	}
	return nil
}

func (c *Cluster) launch(m *Member) error {
	if err := os.MkdirAll(m.Dir, 0o700); err != nil {
		return err
	}
	program, args, err := c.kind.Command(m)
	if err != nil {
		return err
	}
	return m.Launch(program, args)
}

func (c *Cluster) await(m *Member) error {
	return m.Await(20*time.Millisecond, ReadyTimeout, func(ctx context.Context) error { return c.kind.Ready(ctx, m) })
}

// stop kills every server.
func (c *Cluster) stop() {
	for _, m := range c.Members {
		m.Kill()
		if c.T.Failed() {
			c.T.Logf("%s: the last lines of %s:\n%s", c.kind.Name, m.Name, m.Tail(20))
		}
	}
}

// Kill sends SIGKILL to a server, if it is running, and waits for it to exit. Its data is kept.
func (c *Cluster) Kill(i int) { c.Members[i].Kill() }

// Freeze sends SIGSTOP to a server and waits until all its threads have stopped. The kernel still accepts connections
// and data for it, but it does not respond.
func (c *Cluster) Freeze(i int) { c.check("freeze", i, c.Members[i].Freeze()) }

// Thaw resumes a frozen server.
func (c *Cluster) Thaw(i int) { c.check("thaw", i, c.Members[i].Thaw()) }

// RestartWithin stops a server with SIGTERM, or SIGKILL after timeout, and starts it again with the same data and
// ports. It waits until the server is ready, which requires a quorum.
func (c *Cluster) RestartWithin(timeout time.Duration, i int) {
	m := c.Members[i]
	c.check("restart", i, m.Restart(timeout, func() error {
		if err := c.launch(m); err != nil {
			return err
		}
		return c.await(m)
	}))
}

func (c *Cluster) check(what string, i int, err error) {
	if err != nil {
		c.T.Errorf("%s: %s %s: %v", c.kind.Name, what, c.Members[i].Name, err)
	}
}
