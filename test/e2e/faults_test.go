package e2e

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// runUntilFailure runs the daemon, requires it to exit with a nonzero status, and returns its log.
func runUntilFailure(d *rig.Node, within time.Duration) string {
	d.Cluster.T.Helper()
	d.Start()
	d.Wait(within)
	require.NotZero(d.Cluster.T, d.Cmd.ProcessState.ExitCode(), d.LogTail())
	return d.LogTail()
}

// TestFatalStartupErrors checks that fatal errors stop the daemon with one message that gives the cause, location and remedy.
func TestFatalStartupErrors(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 1, BootstrapDCS: fastConfig})
	good := c.Nodes[0]
	d := func(name string) *rig.Node {
		n := c.NewNode(name)
		return n
	}
	t.Run("MissingBinary", func(t *testing.T) {
		n := d("nobin")
		n.ReplaceInConfig("bin_dir: "+c.PGBinDir, "bin_dir: /no/such/folder")
		require.Contains(t, runUntilFailure(n, 10*time.Second), "/no/such/folder")
	})
	t.Run("WrongType", func(t *testing.T) {
		n := d("types")
		n.ReplaceInConfig("data_dir: "+n.DataDir, "data_dir: [a, b]")
		require.Contains(t, runUntilFailure(n, 10*time.Second), "postgresql.data_dir is [a b], expected a string")
	})
	t.Run("UnsupportedSafetySetting", func(t *testing.T) {
		n := d("sync")
		n.ReplaceInConfig("loop_wait: 2", "loop_wait: 2\n    citus: {group: 0}")
		require.Contains(t, runUntilFailure(n, 10*time.Second), "citus = ")
	})
	t.Run("APIPortInUse", func(t *testing.T) {
		n := d("port")
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(n.APIPort)))
		require.NoError(t, err)
		defer l.Close()
		require.Contains(t, runUntilFailure(n, 20*time.Second), "restapi.listen")
	})
	t.Run("NameInUse", func(t *testing.T) {
		good.Start()
		rig.Eventually(t, 30*time.Second, "the member is the leader", good.IsPrimary)
		n := d("twin")
		n.ReplaceInConfig("name: twin", "name: pg1")
		out := runUntilFailure(n, 20*time.Second)
		require.Contains(t, out, "CRITICAL: Can't start; there is already a node named 'pg1' running")
		require.True(t, good.IsPrimary())
	})
}

// TestRecoverableFaults checks that on recoverable faults the daemon neither deletes data nor exits, and continues
// once the fault is cleared.
func TestRecoverableFaults(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig + "\n    failsafe_mode: false"})
	a, b := c.Nodes[0], c.Nodes[1]
	a.Start()
	rig.Eventually(t, 30*time.Second, "the member is the leader", a.IsPrimary)

	t.Run("ForeignDataDirectory", func(t *testing.T) {
		initdb := exec.Command(filepath.Join(c.PGBinDir, "initdb"), "-D", b.DataDir, "-A", "trust", "-U", "postgres",
			"--no-sync")
		out, err := initdb.CombinedOutput()
		require.NoError(t, err, string(out))
		b.Start()
		rig.Eventually(t, 20*time.Second, "the foreign data directory is reported", func() bool {
			_, body := b.Get("/patroni")
			p, _ := body["pgregent"].(map[string]any)
			return p["reason"] == "foreign-data"
		})
		require.FileExists(t, filepath.Join(b.DataDir, "PG_VERSION"))
		require.Zero(t, b.PostmasterPID(), "PostgreSQL must not be started")
		require.NoError(t, os.Rename(b.DataDir, b.DataDir+".mine"))
		rig.Eventually(t, 30*time.Second, "the member joins after the directory is moved away", b.IsStreaming)
	})

	t.Run("GarbageInTheDCS", func(t *testing.T) {
		for key, value := range map[string]string{"failover": "{{{", "history": "[[]]", "sync": "x", "status": "?",
			"members/zzz": "7", "config": `{"ttl":`} {
			require.NoError(t, c.Store.Put(key, value))
		}
		began := time.Now()
		rig.Eventually(t, 30*time.Second, "the cluster is healthy several HA cycles later", func() bool {
			return time.Since(began) > 5*time.Second && a.IsPrimary() && b.IsStreaming()
		})
	})

	t.Run("StoreUnreachable", func(t *testing.T) {
		w := c.StartWriter()
		began := time.Now()
		c.Store.Freeze(0)
		rig.Eventually(t, 20*time.Second, "the leader is fenced and restarts read-only", func() bool {
			_, body := a.Get("/patroni")
			return body["role"] == "replica"
		})
		t.Logf("read-only after %v", time.Since(began))
		require.False(t, a.IsPrimary())
		c.Store.Thaw(0)
		outage := w.AwaitLongestOutage(began, 40*time.Second)
		t.Logf("DCS outage: total write outage %v", outage)
		c.AwaitHealthy(40 * time.Second)
		require.Zero(t, w.LostWrites())
	})

	t.Run("DataDirectoryLost", func(t *testing.T) {
		l := c.AwaitLeader()
		other := c.OtherNodes(l)[0]
		require.NoError(t, os.Rename(l.DataDir, l.DataDir+".gone"))
		rig.Eventually(t, 40*time.Second, "the other member is the leader", other.IsPrimary)
		c.AwaitHealthy(60 * time.Second)
		require.FileExists(t, filepath.Join(l.DataDir, "PG_VERSION"))
	})
}
