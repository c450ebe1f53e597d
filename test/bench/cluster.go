package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/pgregent/pgregent/test/internal/lab"
)

// haTimings holds ttl, loop_wait and retry_timeout, in seconds.
type haTimings struct{ ttl, loopWait, retryTimeout int }

// cluster is three daemons with a writer and a probe per node.
type cluster struct {
	b       *bench
	timings haTimings
	dir     string
	etcd    *lab.Etcd
	nodes   []*node
	writer  *writer
}

// newCluster starts etcd and writes the configuration of three nodes. It does not start the nodes.
func (b *bench) newCluster(t haTimings) (*cluster, error) {
	dir, err := os.MkdirTemp(b.dir, "c")
	if err != nil {
		return nil, err
	}
	c := &cluster{b: b, timings: t, dir: dir}
	if c.etcd, err = lab.StartEtcd(dir); err != nil {
		return nil, err
	}
	nodes, err := lab.NewNodes(dir, lab.Config{
		Scope: "bench", EtcdAddr: c.etcd.Addr, PGBinDir: b.pgBinDir, TTL: t.ttl, LoopWait: t.loopWait,
		RetryTimeout: t.retryTimeout,
		Parameters:   serverSettings, Command: b.daemonCommand,
	})
	if err != nil {
		c.close()
		return nil, err
	}
	for _, n := range nodes {
		c.nodes = append(c.nodes, &node{Node: n})
	}
	return c, nil
}

// start starts the daemons and returns the time until the cluster is healthy.
func (c *cluster) start(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	for _, n := range c.nodes {
		n.probe = startProbe(c.dir, n.DataDir, n.PGPort)
		if err := n.Start(); err != nil {
			return 0, err
		}
	}
	at, err := c.awaitHealthy(ctx, time.Minute)
	if err != nil {
		return 0, err
	}
	return at.Sub(began), c.startWriter(ctx)
}

// close stops all processes and removes the cluster's files.
func (c *cluster) close() {
	if c.writer != nil {
		c.writer.Stop()
	}
	for _, n := range c.nodes {
		if n.probe != nil {
			n.probe.stop()
		}
		n.KillMachine()
	}
	if c.etcd != nil {
		c.etcd.Kill()
	}
	_ = os.RemoveAll(c.dir)
}

// leader returns the node that accepts writes, or nil.
func (c *cluster) leader() *node {
	for _, n := range c.nodes {
		if n.probe.current().role == rolePrimary {
			return n
		}
	}
	return nil
}

// otherNodes returns all nodes except n.
func (c *cluster) otherNodes(n *node) (out []*node) {
	for _, o := range c.nodes {
		if o != n {
			out = append(out, o)
		}
	}
	return out
}

// healthySince reports whether the cluster is healthy, and since when. It is healthy if there is one primary and the
// other nodes stream on its timeline.
func (c *cluster) healthySince() (at time.Time, ok bool) {
	l := c.leader()
	if l == nil {
		return at, false
	}
	p := l.probe.current()
	at = p.firstSeenAt
	for _, n := range c.otherNodes(l) {
		s := n.probe.current()
		if s.role != roleStreaming || s.timeline != p.timeline {
			return at, false
		}
		if s.firstSeenAt.After(at) {
			at = s.firstSeenAt
		}
	}
	return at, true
}

// dualPrimaryDuration returns for how long two servers were primaries simultaneously after since.
func (c *cluster) dualPrimaryDuration(since time.Time) (sum time.Duration) {
	for i, n := range c.nodes {
		for _, o := range c.nodes[:i] {
			for _, x := range n.probe.primaryIntervals(since) {
				for _, y := range o.probe.primaryIntervals(since) {
					from, to := x.firstSeenAt, x.lastSeenAt
					if y.firstSeenAt.After(from) {
						from = y.firstSeenAt
					}
					if y.lastSeenAt.Before(to) {
						to = y.lastSeenAt
					}
					sum += max(to.Sub(from), 0)
				}
			}
		}
	}
	return sum
}

// recordOverlap records the time with two simultaneous primaries, which must be zero.
func (b *bench) recordOverlap(name string, c *cluster, since time.Time) {
	b.results.add(name, "two primaries at the same time", kindResult, "s",
		c.dualPrimaryDuration(since).Seconds()).allAtMost(0)
}

// awaitFailsafeList waits until every standby can be a candidate.
func (c *cluster) awaitFailsafeList(ctx context.Context) error {
	var nodes []*lab.Node
	for _, n := range c.nodes {
		nodes = append(nodes, n.Node)
	}
	return lab.AwaitFailsafeList(ctx, nodes)
}

// awaitHealthy waits until the cluster is healthy and returns the time at which it became healthy.
func (c *cluster) awaitHealthy(ctx context.Context, within time.Duration) (at time.Time, err error) {
	err = lab.Await(ctx, within, "one primary and two streaming replicas", func() (ok bool) {
		at, ok = c.healthySince()
		return ok
	})
	if err != nil {
		err = errors.Join(err, errors.New(c.describe()))
	}
	return at, err
}

func (c *cluster) describe() string {
	var b strings.Builder
	for _, n := range c.nodes {
		s := n.probe.current()
		fmt.Fprintf(&b, "%s: %s, timeline %d; log:\n%s\n", n.Name, s.role, s.timeline, n.LogTail(15))
	}
	return b.String()
}
