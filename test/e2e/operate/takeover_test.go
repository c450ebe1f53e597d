package operate

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// minOutage is the shortest write gap that counts as an outage. A busy machine can cause shorter ones.
const minOutage = 400 * time.Millisecond

// TestTakeOver migrates a three-member Patroni cluster to pgregent and back, node by node under write load, reusing the
// configuration files and data directories.
func TestTakeOver(t *testing.T) {
	stores := []string{"etcd"}
	if full() {
		stores = append(stores, "kubernetes") // where a member is a Pod
	}
	for _, store := range stores {
		t.Run(store, func(t *testing.T) { testTakeOver(t, store) })
	}
}

func testTakeOver(t *testing.T, store string) {
	rig.PatroniPath(t, "patroni")
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: patroniTimes, ExtraConfig: fastCopy,
		StoreType: store})
	for _, d := range c.Nodes {
		d.UsePatroni()
	}
	c.Nodes[0].Start()
	rig.Eventually(t, stateTimeout, "pg1 is the leader", c.Nodes[0].IsPrimary)
	c.Nodes[1].Start()
	c.Nodes[2].Start()
	c.AwaitHealthy(stateTimeout)
	dataDirIDs := map[string]os.FileInfo{}
	for _, d := range c.Nodes {
		dataDirIDs[d.Name] = versionFile(t, d)
	}
	w := c.StartWriter()
	first := c.AwaitLeader()

	var moves []rig.Gap
	pods := store == "kubernetes"
	t.Run("ToPgregent", func(t *testing.T) { moves = append(moves, handOver(t, c, w, pods, (*rig.Node).UsePgregent)) })
	t.Run("UnderPgregent", func(t *testing.T) {
		for _, d := range c.Nodes {
			require.True(t, pgregentRuns(d), "%s must run under pgregent", d.Name)
		}
	})
	t.Run("BackToPatroni", func(t *testing.T) { moves = append(moves, handOver(t, c, w, pods, (*rig.Node).UsePatroni)) })

	w.Stop()
	for _, d := range c.Nodes {
		require.False(t, pgregentRuns(d), "%s must run under Patroni", d.Name)
		if d != first || pods {
			require.True(t, os.SameFile(dataDirIDs[d.Name], versionFile(t, d)), "%s was reinitialized", d.Name)
			continue
		}
		// The last Patroni leader followed pgregent's first promotion without learning its identity. Nothing on its
		// disk distinguishes that promotion from another with the same timeline number (hazard B10), so it is re-cloned
		// and its old data is preserved.
		if !os.SameFile(dataDirIDs[d.Name], versionFile(t, d)) {
			require.DirExists(t, d.DataDir+".old")
		}
	}
	require.NoFileExists(t, leaderSignal(c.AwaitLeader()), "the leader must have no standby.signal")
	for _, g := range w.Gaps(minOutage) {
		t.Logf("%v without an acknowledged write", g)
		within := false
		for _, m := range moves {
			within = within || g.From.After(m.From.Add(-minOutage)) && g.To.Before(m.To.Add(minOutage))
		}
		require.True(t, within, "write outage of %v outside the two switchovers", g)
	}
	lost := w.LostWrites()
	t.Logf("%d writes acknowledged, %d lost, %d failed", w.AckedCount(), lost, w.Failures())
	require.Zero(t, lost)
}

// handOver replaces the daemon of each node, the leader last, and returns the interval in which the leader changed. It
// switches over first, unless pods is set: then the leader is simply stopped, as when its Pod is deleted, and restarts
// without having followed another leader.
func handOver(t *testing.T, c *rig.Cluster, w *rig.Writer, pods bool, program func(*rig.Node)) rig.Gap {
	old := c.AwaitLeader()
	require.NotNil(t, old)
	failed := w.Failures()
	others := c.OtherNodes(old)
	for _, d := range others {
		swap(t, d, program)
	}
	require.Equal(t, failed, w.Failures(), "a write failed while the replicas switched daemons")
	if pgregentRuns(others[0]) && !pgregentRuns(old) {
		// There is no lease record yet. The first one can be acquired only after observing its absence for a ttl (rule
		// R4), so an operator waits that long before the switchover.
		<-time.After(20 * time.Second)
	}
	began := time.Now()
	if pods {
		swap(t, old, program)
		outage := w.AwaitLongestOutage(began, stateTimeout)
		t.Logf("%s stopped: write outage %v", old.Name, outage)
		require.Less(t, outage, 10*time.Second)
		c.AwaitHealthy(stateTimeout)
		return rig.Gap{From: began, To: time.Now()}
	}
	code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, old.Name, others[0].Name))
	require.Equal(t, http.StatusOK, code, text)
	outage := w.AwaitLongestOutage(began, stateTimeout)
	move := rig.Gap{From: began, To: time.Now()}
	t.Logf("switchover to %s: write outage %v: %s", others[0].Name, outage, text)
	require.Less(t, outage, 10*time.Second)
	rig.Eventually(t, stateTimeout, "the former leader streams", old.IsStreaming)
	failed = w.Failures()
	swap(t, old, program)
	require.Equal(t, failed, w.Failures(), "a write failed while the former leader switched daemons")
	c.AwaitHealthy(stateTimeout)
	return move
}

// swap restarts a replica under the other daemon, with the same configuration and data directory.
func swap(t *testing.T, d *rig.Node, program func(*rig.Node)) {
	began := time.Now()
	d.SwitchDaemon(program)
	t.Logf("%s switched daemons within %v", d.Name, time.Since(began).Round(10*time.Millisecond))
}

// pgregentRuns reports whether a node's status contains the "pgregent" object.
func pgregentRuns(d *rig.Node) bool {
	_, body := d.Get("/patroni")
	return body["pgregent"] != nil
}

// versionFile stats the PG_VERSION of template1, which is replaced only when the data directory is re-created.
func versionFile(t testing.TB, d *rig.Node) os.FileInfo {
	t.Helper()
	info, err := os.Stat(filepath.Join(d.DataDir, "base", "1", "PG_VERSION"))
	require.NoError(t, err)
	return info
}

// leaderSignal returns the path of a primary's standby.signal. For a replica it returns a path that never exists.
func leaderSignal(d *rig.Node) string {
	if !d.IsPrimary() {
		return filepath.Join(d.DataDir, "of a replica it may be")
	}
	return filepath.Join(d.DataDir, "standby.signal")
}
