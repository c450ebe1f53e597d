package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Node is one daemon and its PostgreSQL server. Start, Stop and KillMachine must not be called concurrently.
type Node struct {
	Name            string
	DataDir         string // data directory; its parent holds the configuration, log, passwords and sockets
	PGPort, APIPort int    // PostgreSQL and REST API ports on 127.0.0.1

	*Program          // most recent daemon process
	command  []string // daemon command line
}

// Config holds the settings common to all nodes of a cluster.
type Config struct {
	Scope, EtcdAddr, PGBinDir   string      // EtcdAddr is host:port; PGBinDir is PostgreSQL's bin directory
	TTL, LoopWait, RetryTimeout int         // seconds
	Parameters                  [][2]string // postgresql.conf of all nodes
	// Command returns the command line that runs a daemon with a configuration file.
	Command func(file string) []string
}

// Password returns the superuser password.
func (c Config) Password() string { return c.Scope + "-superuser" }

// ReplicationPassword returns the password of the role replicator.
func (c Config) ReplicationPassword() string { return c.Scope + "-replicator" }

// NewNodes writes the configuration files of three nodes under dir. It does not start them.
func NewNodes(dir string, c Config) ([]*Node, error) {
	var all []*Node
	for _, name := range []string{"pg1", "pg2", "pg3"} {
		n := &Node{Name: name, DataDir: filepath.Join(dir, name)}
		n.command = c.Command(n.ConfigFile())
		for _, p := range []*int{&n.PGPort, &n.APIPort} {
			var err error
			if *p, err = FreePort(); err != nil {
				return nil, err
			}
		}
		if err := n.writeConfig(c); err != nil {
			return nil, err
		}
		all = append(all, n)
	}
	return all, nil
}

// ConfigFile returns the path of the node's Patroni configuration file.
func (n *Node) ConfigFile() string { return n.DataDir + ".yml" }

// LogFile returns the path of the daemon's log, which is appended to across restarts.
func (n *Node) LogFile() string { return n.DataDir + ".log" }

// writeConfig writes the node's Patroni file.
func (n *Node) writeConfig(c Config) error {
	var parameters []string
	for _, p := range c.Parameters {
		parameters = append(parameters, fmt.Sprintf("%s: '%s'", p[0], p[1]))
	}
	text := fmt.Sprintf(`scope: %s
name: %s
restapi: {listen: "127.0.0.1:%d", connect_address: "127.0.0.1:%d"}
etcd3: {hosts: ["%s"]}
bootstrap:
  dcs: {ttl: %d, loop_wait: %d, retry_timeout: %d, postgresql: {use_pg_rewind: true, parameters: {%s}}}
  initdb: [{encoding: UTF8}, data-checksums]
postgresql:
  listen: 127.0.0.1:%d
  connect_address: 127.0.0.1:%d
  data_dir: %s
  bin_dir: %s
  pgpass: %s.pgpass
  authentication:
    superuser: {username: postgres, password: %s}
    replication: {username: replicator, password: %s}
  parameters: {unix_socket_directories: %s}
  pg_hba:
  - local all all trust
  - host all all 127.0.0.1/32 scram-sha-256
  - host replication replicator 127.0.0.1/32 scram-sha-256
`, c.Scope, n.Name, n.APIPort, n.APIPort, c.EtcdAddr, c.TTL, c.LoopWait, c.RetryTimeout, strings.Join(parameters, ", "),
		n.PGPort, n.PGPort, n.DataDir, c.PGBinDir, n.DataDir, c.Password(), c.ReplicationPassword(), filepath.Dir(n.DataDir))
	return os.WriteFile(n.ConfigFile(), []byte(text), 0o600)
}

// Start starts the daemon.
func (n *Node) Start() (err error) {
	n.Program, err = Start(n.LogFile(), "", n.command[0], n.command[1:]...)
	return err
}

// Stop shuts the daemon down gracefully. It returns an error if that takes longer than timeout.
func (n *Node) Stop(timeout time.Duration) error {
	if n.PID() == 0 {
		return nil
	}
	_ = n.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-n.Done:
		return nil
	case <-time.After(timeout):
		return fmt.Errorf("%s did not exit within %v", n.Name, timeout)
	}
}

// KillMachine simulates a machine failure: it kills the agent, the guard and PostgreSQL and waits until they are gone.
// It requires BecomeSubreaper.
func (n *Node) KillMachine() {
	if n.Program == nil {
		return
	}
	n.Kill()
	KillAll(func() []int { return append(n.GuardPIDs(), n.ServerPIDs()...) })
}

// ServerPIDs returns the PIDs of the node's PostgreSQL processes.
func (n *Node) ServerPIDs() []int { return ServerPIDs(n.DataDir) }

// GuardPIDs returns the PIDs of the node's guard processes, which outlive the daemon.
func (n *Node) GuardPIDs() []int {
	return FindPIDs(func(_ int, dir string) bool {
		cwd, _ := os.Readlink(dir + "/cwd")
		env, _ := os.ReadFile(dir + "/environ")
		return cwd != n.DataDir && bytes.Contains(env, []byte("PGREGENT_GUARD_DIR="+n.DataDir+".pgregent\x00"))
	})
}

// LogTail returns the last lines of the daemon's log.
func (n *Node) LogTail(lines int) string {
	b, _ := os.ReadFile(n.LogFile())
	all := strings.Split(strings.TrimSpace(string(b)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// AwaitFailsafeList waits until every node has read a failsafe list that names all of them. Until then a standby may be
// refused as a candidate. Nodes that run another daemon are not checked.
func AwaitFailsafeList(ctx context.Context, nodes []*Node) error {
	pending := func(n *Node) bool {
		var status struct {
			Pgregent *struct{ Failsafe struct{ List []string } }
		}
		_, body, err := n.Request(ctx, http.MethodGet, "/patroni", "")
		if err != nil || json.Unmarshal(body, &status) != nil {
			return true
		}
		return status.Pgregent != nil && len(status.Pgregent.Failsafe.List) != len(nodes)
	}
	return Await(ctx, time.Minute, "the failsafe list has all members", func() bool {
		return !slices.ContainsFunc(nodes, pending)
	})
}

// Request sends a request to the node's REST API and returns the status code and body.
func (n *Node) Request(ctx context.Context, method, path, body string) (int, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, fmt.Sprintf("http://127.0.0.1:%d%s", n.APIPort, path),
		strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	return res.StatusCode, b, err
}
