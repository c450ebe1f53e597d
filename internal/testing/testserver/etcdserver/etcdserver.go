// Package etcdserver runs real etcd clusters for tests. They use free ports and a temporary directory, and are stopped
// when the test finishes.
//
//	cluster := etcdserver.Start(t, 3)
//	store, err := etcd.Open(ctx, etcd.Config{Endpoints: cluster.URLs(), Prefix: "/service/orders"})
//	...
//	cluster.Freeze(0)
//
// The package requires Linux and does not depend on the etcd client library. .ci/etcd.sh builds the server. fsync is
// disabled, so data survives a server crash but not a host crash.
package etcdserver

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/testserver/process"
)

// Options configure StartWith. The zero value starts one member without TLS.
type Options struct {
	// Members is the number of members; 0 means 1.
	Members int

	// HTTPS enables TLS for clients. Args must then include --cert-file and --key-file.
	HTTPS bool

	// Host is the listen address; the default is 127.0.0.1. Enter, if not nil, is called on the thread that starts a
	// member, and may change its network namespace.
	Host           string
	EnterNamespace func() error

	// Place, if not nil, returns the Host and EnterNamespace of member i.
	Place func(i int) (host string, enterNamespace func() error)

	// Args are added to the command line of every member, such as "--election-timeout=300" (with
	// "--heartbeat-interval=50"), or "--auth-token-ttl=2".
	Args []string
}

// Cluster is a running etcd cluster. Members are identified by index. It also has the methods Kill, Freeze and Thaw.
type Cluster struct {
	process.Cluster
	options Options
	binary  string
}

// Indexes into a member's addresses.
const (
	clientPortIndex = iota
	peerPortIndex
	metricsPortIndex
	portCount
)

// Start starts a cluster with the given number of members and waits until it is healthy. If etcd is not installed (see
// Binary), the test is skipped, or fails if the environment variable PGREGENT_REQUIRE is 1.
func Start(t testing.TB, members int) *Cluster {
	t.Helper()
	return StartWith(t, Options{Members: members})
}

// StartWith is Start with options.
func StartWith(t testing.TB, o Options) *Cluster {
	t.Helper()
	binary, err := Binary()
	process.SkipIfUnavailable(t, "etcdserver", err)
	c := &Cluster{options: o, binary: binary}
	c.Cluster.Start(t, process.ServerSpec{Name: "etcdserver", PortCount: portCount, Command: c.command,
		CheckReady: checkHealth,
		Host:       o.Host, EnterNamespace: o.EnterNamespace, Place: o.Place},
		max(o.Members, 1))
	return c
}

// URLs returns the client URLs of all members, running or not, by index.
func (c *Cluster) URLs() []string {
	urls := make([]string, len(c.Members))
	for i, m := range c.Members {
		urls[i] = c.scheme() + m.Addrs[clientPortIndex]
	}
	return urls
}

// Addr returns the host:port at which a member serves clients.
func (c *Cluster) Addr(i int) string { return c.Members[i].Addrs[clientPortIndex] }

// MetricsURL returns the base URL of a member's metrics and health endpoints, which need no TLS or authentication.
func (c *Cluster) MetricsURL(i int) string { return "http://" + c.Members[i].Addrs[metricsPortIndex] }

// Wipe kills a member and deletes its data. A single-member cluster can then be restarted empty.
func (c *Cluster) Wipe(i int) {
	c.Kill(i)
	if err := os.RemoveAll(filepath.Join(c.Members[i].Dir, "data")); err != nil {
		c.T.Errorf("etcdserver: wipe member %d: %v", i, err)
	}
}

// Restart stops a member with SIGTERM, or SIGKILL after a second if it is frozen or waiting for watches to close, and
// starts it again with the same data and ports. It waits until the member is healthy, which requires a quorum.
func (c *Cluster) Restart(i int) { c.RestartWithin(time.Second, i) }

// RestartOnNewAddress restarts a member with another client address.
func (c *Cluster) RestartOnNewAddress(i int) {
	addrs := c.Members[i].Addrs
	addrs[clientPortIndex], addrs[metricsPortIndex] = addrs[metricsPortIndex], addrs[clientPortIndex]
	c.Restart(i)
}

// Snapshot copies the data of the only member of a cluster, which is restarted for that. The returned function restarts
// the member on the copy, so that its keys, leases and revision go backwards.
func (c *Cluster) Snapshot(i int) (restore func()) {
	data := filepath.Join(c.Members[i].Dir, "data")
	saved := data + ".snapshot"
	c.Kill(i)
	if err := os.CopyFS(saved, os.DirFS(data)); err != nil {
		c.T.Fatalf("etcdserver: copy the data of member %d: %v", i, err)
	}
	c.Restart(i)
	return func() {
		c.Wipe(i)
		if err := os.Rename(saved, data); err != nil {
			c.T.Fatalf("etcdserver: restore the data of member %d: %v", i, err)
		}
		c.Restart(i)
	}
}

func (c *Cluster) scheme() string {
	if c.options.HTTPS {
		return "https://"
	}
	return "http://"
}

// command returns the command line of a member.
func (c *Cluster) command(m *process.Member) (program string, args []string, err error) {
	var initial []string
	for _, o := range c.Members {
		initial = append(initial, o.Name+"=http://"+o.Addrs[peerPortIndex])
	}
	return c.binary, append([]string{
		"--name=" + m.Name, "--data-dir=" + filepath.Join(m.Dir, "data"),
		"--listen-client-urls=" + c.scheme() + m.Addrs[clientPortIndex],
		"--advertise-client-urls=" + c.scheme() + m.Addrs[clientPortIndex],
		"--listen-peer-urls=http://" + m.Addrs[peerPortIndex], "--initial-advertise-peer-urls=http://" + m.Addrs[peerPortIndex],
		"--listen-metrics-urls=http://" + m.Addrs[metricsPortIndex],
		"--initial-cluster=" + strings.Join(initial, ","), "--initial-cluster-token=" + c.Members[0].Dir,
		"--unsafe-no-fsync", "--log-level=warn", "--logger=zap",
	}, c.options.Args...), nil
}

// checkHealth queries a member's health endpoint, which requires a leader.
func checkHealth(ctx context.Context, m *process.Member) error {
	url := "http://" + m.Addrs[metricsPortIndex] + "/health"
	status, _, err := process.Get(ctx, url)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("%s returned %d %s", url, status, http.StatusText(status))
	}
	return err
}

// Binary returns the path of the etcd executable: PGREGENT_ETCD, the one that .ci/etcd.sh cached, or etcd in PATH, in
// that order.
func Binary() (string, error) {
	return process.FindExecutable("etcd", "PGREGENT_ETCD", ".ci/etcd.sh")
}
