package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// patroniConfig uses the shortest ttl that Patroni accepts, so that both daemons run with the same timings.
const patroniConfig = `
    ttl: 20
    loop_wait: 2
    retry_timeout: 5`

// TestMixedCluster has a Patroni member join a pgregent cluster, become the leader, and hand leadership back. It also
// switches one data directory between the two daemons in both directions.
func TestMixedCluster(t *testing.T) {
	for _, store := range []string{"etcd", "kubernetes"} { // with and without native sessions
		t.Run(store, func(t *testing.T) { testMixed(t, store) })
	}
}

func testMixed(t *testing.T, store string) {
	rig.PatroniPath(t, "patroni")
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: patroniConfig, StoreType: store})
	c.StartAll()
	pat := c.NewNode("apat") // sorts first, so it wins ties between equal WAL positions
	pat.UsePatroni()
	c.Nodes = append(c.Nodes, pat)
	w := c.StartWriter()
	pat.Start()
	took := rig.Eventually(t, 60*time.Second, "the Patroni member streams", pat.IsStreaming)
	t.Logf("a Patroni member joined after %v", took)
	c.AwaitHealthy(20 * time.Second)

	t.Run("PatroniTakesOver", func(t *testing.T) {
		l := c.AwaitLeader()
		require.NotEqual(t, pat, l)
		began := time.Now()
		l.Stop()
		rig.Eventually(t, 40*time.Second, "the Patroni member is the leader", pat.IsPrimary)
		t.Logf("write outage until Patroni became the leader: %v", w.AwaitLongestOutage(began, 40*time.Second))
		other := c.OtherNodes(l)[0]
		rig.Eventually(t, 30*time.Second, "the pgregent member streams from Patroni", other.IsStreaming)
		l.Start()
		rig.Eventually(t, 30*time.Second, "the stopped member rejoins", l.IsStreaming)
		require.Zero(t, w.LostWrites())
	})

	t.Run("SwitchoverBack", func(t *testing.T) {
		target := c.Nodes[0]
		began := time.Now()
		code, text := pat.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, pat.Name, target.Name))
		require.Equal(t, http.StatusOK, code, text)
		t.Logf("write outage of the switchover back: %v", w.AwaitLongestOutage(began, 40*time.Second))
		rig.Eventually(t, 5*time.Second, "the candidate is the leader", target.IsPrimary)
		c.AwaitHealthy(40 * time.Second)
		require.Zero(t, w.LostWrites())
	})

	t.Run("PatroniIsLost", func(t *testing.T) {
		l := c.AwaitLeader()
		code, text := l.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, l.Name, pat.Name))
		require.Equal(t, http.StatusOK, code, text)
		c.AwaitHealthy(40 * time.Second)
		began := time.Now()
		pat.KillMachine()
		outage := w.AwaitLongestOutage(began, 60*time.Second)
		t.Logf("Patroni leader failed: write outage %v (ttl 20 s)", outage)
		pat.Start()
		c.AwaitHealthy(60 * time.Second)
	})

	t.Run("SwapProgram", func(t *testing.T) {
		l := c.AwaitLeader()
		d := c.OtherNodes(l)[0]
		if d == pat {
			d = c.OtherNodes(l)[1]
		}
		before, err := os.ReadFile(filepath.Join(d.DataDir, "PG_VERSION"))
		require.NoError(t, err)
		d.Stop()
		d.UsePatroni()
		d.Start()
		rig.Eventually(t, 40*time.Second, "the same data directory streams under Patroni", d.IsStreaming)
		require.NoDirExists(t, d.DataDir+".old", "the member must not be reinitialized")
		d.Stop()
		d.UsePgregent()
		d.Start()
		rig.Eventually(t, 40*time.Second, "the same data directory streams under pgregent again", d.IsStreaming)
		require.NoDirExists(t, d.DataDir+".old", "the member must not be reinitialized")
		after, err := os.ReadFile(filepath.Join(d.DataDir, "PG_VERSION"))
		require.NoError(t, err)
		require.True(t, bytes.Equal(before, after))
	})
}
