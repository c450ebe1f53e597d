// Package consulserver runs real Consul servers and client agents for tests. They use free ports and a temporary
// directory, and are stopped when the test finishes.
//
//	cluster := consulserver.Start(t, 3)
//	store, err := consul.Open(ctx, consul.Config{Addresses: cluster.URLs(), Prefix: "/service/orders"})
//	...
//	cluster.Freeze(cluster.Leader())
//
// The package requires Linux and does not depend on the Consul client library. .ci/consul.sh builds the server.
package consulserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/testing/testserver/process"
)

// Options configure StartWith. The zero value starts one server.
type Options struct {
	// Servers is the number of servers; 0 means 1.
	Servers int

	// Agents is the number of client agents. Their indexes follow those of the servers.
	Agents int

	// Config overrides the configuration of every member. Its keys are those of Consul's configuration file, such as
	// "session_ttl_min" or "acl".
	Config map[string]any

	// HTTPS gives every member an additional TLS port; see SecureAddr. Config must then provide the certificate under
	// "tls".
	HTTPS bool
}

// Cluster is a running Consul cluster. Members are identified by index, servers first. It also has the methods Kill,
// Freeze and Thaw.
type Cluster struct {
	process.Cluster
	options Options
	binary  string
}

// Indexes into a member's addresses.
const (
	httpPortIndex = iota // HTTP
	httpsPortIndex
	serfPortIndex
	rpcPortIndex
	portCount
)

// Start starts the given number of servers and waits until they are healthy. If Consul is not installed (see Binary),
// the test is skipped, or fails if the environment variable PGREGENT_REQUIRE is 1.
func Start(t testing.TB, servers int) *Cluster {
	t.Helper()
	return StartWith(t, Options{Servers: servers})
}

// StartWith is Start with options.
func StartWith(t testing.TB, o Options) *Cluster {
	t.Helper()
	binary, err := Binary()
	process.SkipIfUnavailable(t, "consulserver", err)
	o.Servers = max(o.Servers, 1)
	c := &Cluster{options: o, binary: binary}
	c.Cluster.Start(t, process.ServerSpec{Name: "consulserver", PortCount: portCount, Command: c.command,
		CheckReady: checkHealth},
		o.Servers+o.Agents)
	return c
}

// servers returns the members that are not client agents.
func (c *Cluster) servers() []*process.Member { return c.Members[:c.options.Servers] }

// URLs returns the URLs of all servers, running or not, by index.
func (c *Cluster) URLs() []string {
	var urls []string
	for _, m := range c.servers() {
		urls = append(urls, "http://"+m.Addrs[httpPortIndex])
	}
	return urls
}

// Addr returns the host:port of a member's HTTP API.
func (c *Cluster) Addr(i int) string { return c.Members[i].Addrs[httpPortIndex] }

// SecureAddr returns the host:port of a member's HTTPS API.
func (c *Cluster) SecureAddr(i int) string { return c.Members[i].Addrs[httpsPortIndex] }

// Leader waits until a majority of the servers agree on a leader, and returns its index. It fails the test after one
// minute.
func (c *Cluster) Leader() int {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(),
		process.ReadyTimeout) // the test's context is canceled before cleanup
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		votes := map[string]int{}
		for _, m := range c.servers() {
			var leader string
			if getJSON(ctx, "http://"+m.Addrs[httpPortIndex]+"/v1/status/leader", &leader) == nil {
				votes[leader]++
			}
		}
		for i, m := range c.servers() {
			if votes[m.Addrs[rpcPortIndex]] > c.options.Servers/2 {
				return i
			}
		}
		select {
		case <-ctx.Done():
			c.T.Fatalf("consulserver: no leader within %v; the servers report %v", process.ReadyTimeout, votes)
		case <-tick.C:
		}
	}
}

// Restart stops a member with SIGTERM, or SIGKILL after a timeout, and starts it again with the same data and ports. It
// waits until the member is healthy, which requires a quorum. A client agent leaves the cluster when it stops, which
// invalidates its sessions.
func (c *Cluster) Restart(i int) {
	limit := 2 * time.Second
	if i >= c.options.Servers {
		limit = 20 * time.Second // leaving the cluster takes time
	}
	c.RestartWithin(limit, i)
}

// config returns a member's configuration, with the fastest elections that Consul allows.
func (c *Cluster) config(m *process.Member) map[string]any {
	port := func(address string) int {
		var n int
		_, _ = fmt.Sscanf(address[strings.LastIndexByte(address, ':')+1:], "%d", &n)
		return n
	}
	var join []string
	for _, o := range c.servers() {
		join = append(join, o.Addrs[serfPortIndex])
	}
	server := slices.Contains(c.servers(), m)
	https := -1
	if c.options.HTTPS {
		https = port(m.Addrs[httpsPortIndex])
	}
	config := map[string]any{
		"node_name": m.Name, "data_dir": filepath.Join(m.Dir, "data"), "server": server, "bind_addr": "127.0.0.1",
		"client_addr": "127.0.0.1",
		"ports": map[string]int{"http": port(m.Addrs[httpPortIndex]), "https": https,
			"serf_lan": port(m.Addrs[serfPortIndex]),
			"server":   port(m.Addrs[rpcPortIndex]),
			"dns":      -1, "serf_wan": -1, "grpc": -1, "grpc_tls": -1},
		"retry_join": join, "retry_interval": "1s", "performance": map[string]any{"raft_multiplier": 1},
		"disable_update_check": true, "log_level": "WARN",
		// Otherwise autopilot removes a failed server, which has no vote for 10 s after it returns. The cluster could
		// not tolerate another failure in that time.
		"autopilot": map[string]any{"cleanup_dead_servers": false, "server_stabilization_time": "1s"},
	}
	if server {
		config["bootstrap_expect"] = c.options.Servers
	}
	maps.Copy(config, c.options.Config)
	return config
}

// command returns the command line of a member.
func (c *Cluster) command(m *process.Member) (program string, args []string, err error) {
	text, err := json.Marshal(c.config(m))
	if err != nil {
		return "", nil, err
	}
	file := filepath.Join(m.Dir, "config.json")
	return c.binary, []string{"agent", "-config-file=" + file}, os.WriteFile(file, text, 0o600)
}

// checkHealth checks that a member serves a consistent read, which requires a leader.
func checkHealth(ctx context.Context, m *process.Member) error {
	err := getJSON(ctx, "http://"+m.Addrs[httpPortIndex]+"/v1/kv/consulserver/healthy?consistent", nil)
	if errors.Is(err, errForbidden) { // with ACLs, only a leader returns this
		return nil
	}
	return err
}

var errForbidden = errors.New("the member responds but requires a token")

// getJSON sends a GET request, accepting "not found", and decodes the response into into unless it is nil.
func getJSON(ctx context.Context, url string, into any) error {
	status, body, err := process.Get(ctx, url)
	switch {
	case err != nil:
		return err
	// A leader returns "ACL not found" until it has created its initial tokens.
	case status == http.StatusForbidden && !strings.Contains(string(body), "ACL not found"):
		return errForbidden
	case status != http.StatusOK && status != http.StatusNotFound:
		return fmt.Errorf("%s returned %d %s", url, status, http.StatusText(status))
	case into == nil:
		return nil
	}
	return json.Unmarshal(body, into)
}

// Binary returns the path of the consul executable: PGREGENT_CONSUL, the one that .ci/consul.sh cached, or consul in
// PATH, in that order.
func Binary() (string, error) {
	return process.FindExecutable("consul", "PGREGENT_CONSUL", ".ci/consul.sh")
}
