package operate

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// balancer is HAProxy in front of a cluster.
type balancer struct {
	t                 *testing.T
	primary, replicas int // ports
	log               string
}

func startBalancer(t *testing.T, c *rig.Cluster) *balancer {
	t.Helper()
	program, err := exec.LookPath("haproxy")
	if err != nil {
		if program = "/usr/sbin/haproxy"; !exists(program) {
			pgtest.SkipOrFail(t, "HAProxy (.ci/deps installs it)")
		}
	}
	b := &balancer{t: t, primary: postgrestest.FreePort(t), replicas: postgrestest.FreePort(t)}
	file := filepath.Join(c.RootDir, "haproxy.cfg")
	text := generatedConfig(t, c, "haproxy", "--primary", fmt.Sprintf("127.0.0.1:%d", b.primary), "--replicas",
		fmt.Sprintf("127.0.0.1:%d", b.replicas))
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	cmd := exec.Command(program, "-db", "-f", file)
	log, err := os.Create(filepath.Join(c.RootDir, "haproxy.log"))
	require.NoError(t, err)
	cmd.Stdout, cmd.Stderr = log, log
	b.log = log.Name()
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		_ = log.Close()
	})
	return b
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// generatedConfig returns the output of "pgregent config" for a cluster.
func generatedConfig(t *testing.T, c *rig.Cluster, args ...string) string {
	t.Helper()
	cmd := exec.Command(rig.ProgramPath("pgregent"), append([]string{"config", "-c", c.Nodes[0].ConfigFile}, args...)...)
	var problems bytes.Buffer
	cmd.Stderr = &problems
	text, err := cmd.Output()
	require.NoError(t, err, problems.String())
	return string(text)
}

// probeBackend connects through a load balancer port and returns the backend's port and whether it accepts writes.
func probeBackend(port int) (server int, writable bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn, err := connect(ctx, port)
	if err != nil {
		return 0, false, err
	}
	defer func() { _ = conn.Close(ctx) }()
	err = conn.QueryRow(ctx, "select inet_server_port(), not pg_is_in_recovery()").Scan(&server, &writable)
	return server, writable, err
}

// awaitPrimaryBackend waits until ten consecutive connections reach d and returns the time from since to the first of them.
func (b *balancer) awaitPrimaryBackend(d *rig.Node, since time.Time, within time.Duration) time.Duration {
	b.t.Helper()
	var first time.Time
	row := 0
	rig.Eventually(b.t, within, "connections reach "+d.Name, func() bool {
		at := time.Now()
		server, writable, err := probeBackend(b.primary)
		if err != nil || server != d.PGPort || !writable {
			row = 0
			return false
		}
		if row++; row == 1 {
			first = at
		}
		return row == 10
	})
	return first.Sub(since)
}

// awaitReplicas waits until the replica service balances across exactly the given nodes.
func (b *balancer) awaitReplicas(within time.Duration, nodes ...*rig.Node) {
	b.t.Helper()
	var seen map[int]bool
	var last error
	defer func() {
		if b.t.Failed() {
			for _, d := range nodes {
				code, body := d.Get("/replica")
				b.t.Logf("%s, port %d: /replica returns %d, %v", d.Name, d.PGPort, code, body)
			}
			log, _ := os.ReadFile(b.log)
			b.t.Logf("connections reached %v; last error: %v; HAProxy log:\n%s", seen, last, log)
		}
	}()
	rig.Eventually(b.t, within, "the replica service has exactly the replicas", func() bool {
		seen = map[int]bool{}
		for range 3 * len(nodes) {
			server, writable, err := probeBackend(b.replicas)
			if last = err; err != nil || writable {
				return false
			}
			seen[server] = true
		}
		for _, d := range nodes {
			if !seen[d.PGPort] {
				return false
			}
		}
		return len(seen) == len(nodes)
	})
}

// TestHAProxy checks that HAProxy, with the generated configuration, follows a switchover and a failover and closes the
// connections to a former primary. An agent upgrade must not close any connection.
func TestHAProxy(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: fastTimes})
	c.StartAll()
	c.AwaitReady()
	b := startBalancer(t, c)
	old := c.AwaitLeader()
	t.Logf("connections succeed %v after the start", b.awaitPrimaryBackend(old, time.Now(), 20*time.Second))
	b.awaitReplicas(20*time.Second, c.OtherNodes(old)...)

	t.Run("agent upgrade", func(t *testing.T) {
		ended := session(t, b.primary, old)
		out, err := exec.Command(rig.ProgramPath("pgregent"), "detach", old.ConfigFile).CombinedOutput()
		require.NoError(t, err, string(out))
		old.Start()
		t.Logf("the agent responds again after %v", rig.Eventually(t, stateTimeout, "the agent responds", old.IsPrimary))
		select {
		case <-ended:
			t.Error("the session on the primary was disconnected")
		case <-time.After(2 * time.Second): // longer than HAProxy takes to notice
		}
	})

	t.Run("switchover", func(t *testing.T) {
		target := c.OtherNodes(old)[0]
		ended, reads := session(t, b.primary, old), session(t, b.replicas, target)
		began := time.Now()
		go func() {
			_, _ = old.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, old.Name, target.Name))
		}()
		took := b.awaitPrimaryBackend(target, began, 20*time.Second)
		t.Logf("switchover: connections reach the new primary after %v", took)
		require.Less(t, took, 5*time.Second)
		await(t, ended, 5*time.Second, "the session on the old primary is closed")
		// Promotion does not terminate sessions, so HAProxy must close this one.
		await(t, reads, 5*time.Second, "the read-only session on the new primary is closed")
		c.AwaitHealthy(stateTimeout)
		b.awaitReplicas(20*time.Second, c.OtherNodes(target)...)
	})

	t.Run("failover", func(t *testing.T) {
		old := c.AwaitLeader()
		ended := session(t, b.primary, old)
		output := whatIf(t, old)
		began := time.Now()
		for _, pid := range append(old.GuardAndServerPIDs(), old.Cmd.Process.Pid) { // a failed machine is unresponsive
			_ = syscall.Kill(pid, syscall.SIGSTOP)
		}
		await(t, ended, 5*time.Second, "the session on the failed primary is closed")
		t.Logf("the session on the failed primary was closed after %v", time.Since(began))
		old.KillMachine()
		var next *rig.Node
		rig.Eventually(t, 20*time.Second, "another member is the leader", func() bool {
			next = c.Leader()
			return next != nil && next != old
		})
		took := b.awaitPrimaryBackend(next, began, 30*time.Second)
		t.Logf("failover: connections reach the new primary after %v (ttl 8 s); forecast: %+v", took, output)
		require.Equal(t, next.Name, output.Leader)
		require.True(t, output.Writes)
		require.InDelta(t, 8.5, took.Seconds(), 3, "the failover waits for the lease to expire")
		old.Start()
		c.AwaitHealthy(stateTimeout)
		b.awaitReplicas(20*time.Second, c.OtherNodes(next)...)
	})
}

// forecast is one result of "pgregent whatif".
type forecast struct {
	Leader string
	Writes bool
}

// whatIf returns the forecast for the failure of a node.
func whatIf(t *testing.T, lost *rig.Node) forecast {
	t.Helper()
	program := rig.ProgramPath("pgregent")
	out, err := exec.Command(program, "whatif", "-c", lost.ConfigFile, "--lost", lost.Name, "-f", "json").Output()
	require.NoError(t, err)
	var all []forecast
	require.NoError(t, json.Unmarshal(out, &all), string(out))
	require.Len(t, all, 1)
	text, err := exec.Command(program, "whatif", "-c", lost.ConfigFile).Output()
	require.NoError(t, err)
	t.Logf("\n%s", text)
	return all[0]
}

// session opens a session on a node through a load balancer port and polls it. The channel is closed when the session
// ends.
func session(t *testing.T, port int, with *rig.Node) <-chan struct{} {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var conn *pgx.Conn
	rig.Eventually(t, 10*time.Second, "a session with "+with.Name+" is open", func() bool {
		one, err := connect(ctx, port)
		if err != nil {
			return false
		}
		var server int
		if one.QueryRow(ctx, "select inet_server_port()").Scan(&server) != nil || server != with.PGPort {
			_ = one.Close(ctx)
			return false
		}
		conn = one
		return true
	})
	ended := make(chan struct{})
	tick := time.NewTicker(50 * time.Millisecond)
	go func() {
		defer close(ended)
		defer tick.Stop()
		for range tick.C {
			if _, err := conn.Exec(ctx, "select 1"); err != nil {
				return
			}
		}
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return ended
}

func await(t *testing.T, done <-chan struct{}, within time.Duration, what string) {
	t.Helper()
	select {
	case <-done:
	case <-time.After(within):
		t.Fatalf("%s: not within %v", what, within)
	}
}
