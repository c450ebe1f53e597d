package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/test/internal/lab"
)

// cluster is the demo's etcd server, three nodes and writer.
type cluster struct {
	etcd   *lab.Etcd
	conf   lab.Config
	nodes  []*lab.Node
	writer *writer
	client *rest.Client
}

func newCluster(root, bin, pg string) (*cluster, error) {
	program, err := filepath.Abs(filepath.Join(bin, "pgregent"))
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(program); err != nil {
		return nil, fmt.Errorf("%w (build it with make build)", err)
	}
	c := &cluster{client: rest.NewClient(rest.ClientOptions{})}
	if c.etcd, err = lab.StartEtcd(root); err != nil {
		return nil, err
	}
	c.conf = lab.Config{
		Scope: "demo", EtcdAddr: c.etcd.Addr, PGBinDir: pg, TTL: 8, LoopWait: 2, RetryTimeout: 3,
		Parameters: [][2]string{{"shared_buffers", "32MB"}},
		Command:    func(file string) []string { return []string{program, "run", file} },
	}
	c.nodes, err = lab.NewNodes(root, c.conf)
	for _, n := range c.nodes {
		err = errors.Join(err, n.Start())
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// signalNode sends a signal to agent, guard and PostgreSQL of a node.
func signalNode(n *lab.Node, s syscall.Signal) {
	for _, pid := range append(n.ServerPIDs(), n.GuardPIDs()...) {
		_ = syscall.Kill(pid, s)
	}
	if pid := n.PID(); pid != 0 { // 0 would signal our own process group
		_ = syscall.Kill(pid, s)
	}
}

// close stops all processes.
func (c *cluster) close() {
	if c.writer != nil {
		c.writer.Stop()
	}
	for _, n := range c.nodes {
		n.KillMachine()
	}
	c.etcd.Kill()
}

// status returns a node's response to GET /patroni.
func (c *cluster) status(ctx context.Context, n *lab.Node) (s rest.Status, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	s, err := c.client.Status(ctx, fmt.Sprintf("http://127.0.0.1:%d/patroni", n.APIPort))
	return s, err == nil && s.Pgregent != nil
}

// leader returns the node that accepts writes, or nil.
func (c *cluster) leader(ctx context.Context) *lab.Node {
	for _, n := range c.nodes {
		if s, ok := c.status(ctx, n); ok && s.Pgregent.Writable {
			return n
		}
	}
	return nil
}

// awaitHealthy waits until one node accepts writes and the others are streaming.
func (c *cluster) awaitHealthy(ctx context.Context, within time.Duration) error {
	return lab.Await(ctx, within, "one leader and two streaming replicas", func() bool {
		writable, streaming := 0, 0
		for _, n := range c.nodes {
			s, ok := c.status(ctx, n)
			switch {
			case ok && s.Pgregent.Writable:
				writable++
			case ok && s.ReplicationState == "streaming":
				streaming++
			}
		}
		return writable == 1 && streaming == len(c.nodes)-1
	})
}

// requestSwitchover requests a switchover to the best candidate.
func requestSwitchover(ctx context.Context, l *lab.Node) error {
	code, b, err := l.Request(ctx, http.MethodPost, "/switchover", fmt.Sprintf(`{"leader":%q}`, l.Name))
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("switchover: %d %s", code, b)
	}
	return err
}

// printLogTails prints the last lines of each daemon's log.
func (c *cluster) printLogTails(w io.Writer) {
	for _, n := range c.nodes {
		fmt.Fprintf(w, "--- log of %s\n%s\n", n.Name, n.LogTail(25))
	}
}
