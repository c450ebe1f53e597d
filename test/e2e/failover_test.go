package e2e

import (
	"fmt"
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// world is a combination of PostgreSQL version and DCS.
type world struct {
	name, pg, store string
	servers         int // number of DCS servers; with more than one, DCS faults are tested too
}

// worlds are the environments to test. The names become part of socket paths.
var worlds = []world{
	{"pg15-etcd", "15", "etcd", 3},
	{"pg19-etcd", "19", "etcd", 1},
	{"pg18-consul", "18", "consul", 3},
	{"pg17-zookeeper", "17", "zookeeper", 3},
}

const fastConfig = `
    ttl: 8
    loop_wait: 2
    retry_timeout: 3`

// TestDaemons runs three daemons through bootstrap, switchovers, a killed postmaster, DCS faults, and the failure and
// return of a node.
//
//make:ci pg15-etcd
func TestDaemons(t *testing.T) {
	for _, o := range worlds {
		t.Run(o.name, func(t *testing.T) { testDaemons(t, o) })
	}
}

func testDaemons(t *testing.T, o world) {
	c := rig.New(t, rig.Options{PGVersion: o.pg, Nodes: 3, BootstrapDCS: fastConfig, StoreType: o.store,
		DCSServers: o.servers})
	took := c.StartAll()
	t.Logf("bootstrap to healthy cluster: %v", took)
	w := c.StartWriter()

	t.Run("Switchover", func(t *testing.T) {
		for i := range 3 {
			old := c.AwaitReady()
			began := time.Now()
			code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q}`, old.Name))
			require.Equal(t, http.StatusOK, code, text)
			outage := w.AwaitLongestOutage(began, time.Minute)
			t.Logf("switchover %d: outage %v, response after %v: %s", i, outage, time.Since(began), text)
			c.AwaitHealthy(time.Minute)
		}
		require.Zero(t, w.LostWrites(), "acknowledged writes lost in planned switchovers")
	})

	t.Run("SwitchoverToCandidate", func(t *testing.T) {
		old := c.AwaitReady()
		target := c.OtherNodes(old)[1]
		code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, old.Name, target.Name))
		require.Equal(t, http.StatusOK, code, text)
		require.Contains(t, text, target.Name)
		require.Same(t, target, c.AwaitReady())
		code, text = target.Post("/switchover", `{"leader":"unknown"}`)
		require.Equal(t, http.StatusPreconditionFailed, code, text)
	})

	t.Run("PostmasterKilled", func(t *testing.T) {
		l := c.AwaitReady()
		began := time.Now()
		killed := l.PostmasterPID()
		require.NotZero(t, killed)
		require.NoError(t, syscall.Kill(killed, syscall.SIGKILL))
		rig.Eventually(t, time.Minute, "PostgreSQL is restarted", func() bool {
			pid := l.PostmasterPID()
			return pid != 0 && pid != killed
		})
		outage := w.AwaitLongestOutage(began, time.Minute)
		t.Logf("postmaster killed: outage %v", outage)
		rig.Eventually(t, time.Minute, "the same node is the primary again", l.IsPrimary)
		c.AwaitHealthy(time.Minute)
		require.Zero(t, w.LostWrites())
	})

	if o.servers > 1 {
		testStore(t, c, w, o.store)
	}

	t.Run("NodeLost", func(t *testing.T) {
		l := c.AwaitReady()
		began := time.Now()
		l.KillMachine()
		outage := w.AwaitLongestOutage(began, time.Minute)
		t.Logf("node lost: outage %v, acknowledged writes lost (asynchronous): %d", outage, w.LostWrites())
		l.Start()
		back := rig.Eventually(t, time.Minute, "the lost node streams again", l.IsStreaming)
		t.Logf("killed node back to streaming: %v", back)
		c.AwaitHealthy(time.Minute)
	})

	t.Run("GracefulShutdown", func(t *testing.T) {
		l := c.AwaitReady()
		began := time.Now()
		l.Stop()
		outage := w.AwaitLongestOutage(began, time.Minute)
		t.Logf("leader stopped gracefully: outage %v", outage)
		require.Empty(t, l.ServerPIDs(), "PostgreSQL outlived the daemon")
		rig.Eventually(t, time.Minute, "the guard exits", func() bool { return len(l.GuardPIDs()) == 0 })
		l.Start()
		c.AwaitHealthy(time.Minute)
	})
}
