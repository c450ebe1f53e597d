package e2e

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// maxIdleRequestRate returns the maximum DCS requests per second for three idle nodes at loop_wait 2. ZooKeeper's count
// includes the pings of every connection.
func maxIdleRequestRate(store string) float64 {
	return map[string]float64{"etcd": 15, "consul": 15, "zookeeper": 80}[store]
}

// testStore injects faults into the DCS servers. The leader must not change, and no write may fail or stall for long.
func testStore(t *testing.T, c *rig.Cluster, w *rig.Writer, kind string) {
	t.Run("IdleCost", func(t *testing.T) {
		began := time.Now()
		before, err := c.Store.Requests()
		require.NoError(t, err)
		<-time.After(10 * time.Second) // the measurement period
		after, err := c.Store.Requests()
		require.NoError(t, err)
		n := (after - before) / time.Since(began).Seconds()
		t.Logf("%s, %d servers: three idle nodes make %.1f requests per second", kind, c.Store.Servers(), n)
		require.Positive(t, n)
		require.Less(t, n, maxIdleRequestRate(kind))
	})

	undisturbed := func(name string, disturb func(leader int)) {
		t.Run(name, func(t *testing.T) {
			l := c.AwaitReady()
			began, failed := time.Now(), w.Failures()
			for i, n := range c.Nodes {
				if n == l {
					disturb(i)
				}
			}
			<-time.After(5 * time.Second) // Observe that no write fails and the leader does not change.
			outage := w.AwaitLongestOutage(began, time.Minute)
			t.Logf("%s, %s: longest write outage %v", kind, name, outage)
			require.Equal(t, failed, w.Failures())
			require.Same(t, l, c.AwaitLeader())
			c.AwaitHealthy(time.Minute)
		})
	}
	dcsLeader := func() (i int) {
		rig.Eventually(t, time.Minute, "the DCS has a leader", func() bool {
			i = c.Store.Leader()
			return i >= 0
		})
		return i
	}
	// The ttl is 8 s, so the cluster cannot simply wait out an outage of that length.
	undisturbed("StoreLeaderKilled", func(int) {
		i := dcsLeader()
		c.Store.Kill(i)
		<-time.After(8 * time.Second) // the duration of the fault
		c.Store.Restart(i)
	})
	undisturbed("StoreLeaderFrozen", func(int) {
		i := dcsLeader()
		c.Store.Freeze(i)
		<-time.After(8 * time.Second) // the duration of the fault
		c.Store.Thaw(i)
	})
	undisturbed("StoreLeaderRestarted", func(int) { c.Store.Restart(dcsLeader()) })
	if c.Store.Agent(0) >= 0 {
		undisturbed("AgentRestarted", func(leader int) { c.Store.Restart(c.Store.Agent(leader)) })
	}
	if kind == "consul" {
		t.Run("Catalog", func(t *testing.T) { testCatalog(t, c) })
	}
}

// testCatalog checks that Consul's service catalog shows the leader as the primary.
func testCatalog(t *testing.T, c *rig.Cluster) {
	url := "http://" + c.Store.Addrs(0)[0] + "/v1/catalog/service/" + c.Scope + "?tag=primary"
	client := http.Client{Timeout: 5 * time.Second}
	rig.Eventually(t, time.Minute, "the catalog shows the leader as the primary", func() bool {
		resp, err := client.Get(url)
		if err != nil {
			return false
		}
		defer func() { _ = resp.Body.Close() }()
		var all []struct{ ServiceID string }
		return json.NewDecoder(resp.Body).Decode(&all) == nil && len(all) == 1 &&
			all[0].ServiceID == c.Scope+"/"+c.AwaitLeader().Name
	})
}
