package agent_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/postgres"
)

func (b *bubble) writeConfig(value string) {
	b.t.Helper()
	_, err := b.server.Open("/service/demo").Commit(b.t.Context(),
		dcs.Txn{Then: []dcs.Op{dcs.Put(cluster.KeyConfig, []byte(value))}})
	require.NoError(b.t, err)
}

// Another tool writes the parameters as a list. The previous value stays in effect, also after an agent restart, the
// other settings apply, and a problem is reported until it is fixed.
func TestUnusableConfigurationIsHarmless(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timing = `{"ttl":8,"loop_wait":2,"retry_timeout":3,`
		b := newBubbleWith(t, map[string]any{"failsafe_mode": false})
		defer b.stop()
		b.make("a")
		n := b.nodes["a"]
		n.fake.SetPaths(postgres.Paths{DataDir: t.TempDir()})
		b.start("a")
		b.until("healthy", 20*time.Second, b.healthy)
		archiving := func() bool { return n.fake.Settings().Parameters["archive_mode"] == "on" }
		shown := func() string { return strings.Join(n.node.Report().Problems, "\n") }
		b.writeConfig(timing + `"postgresql":{"parameters":{"archive_mode":"on"}}}`)
		b.until("archiving is enabled", 20*time.Second, archiving)
		b.writeConfig(timing + `"max_timelines_history":5,"maximum_lag_on_failover":77,"postgresql":{"parameters":["archive_mode: on"]}}`)
		b.until("the problem is reported", 10*time.Second, func() bool {
			return n.reports(problemcode.DynamicConfigInvalid, "postgresql.parameters")
		})
		b.until("the valid settings are applied", 10*time.Second, func() bool { return n.node.Report().MaxLag == 77 })
		<-time.After(10 * time.Second)
		require.True(t, archiving())

		n.cancel()
		require.NoError(t, <-n.done)
		b.start("a")
		b.until("the member is the leader again", 30*time.Second, b.healthy)
		b.until("the problem is reported again", 10*time.Second, func() bool { return shown() != "" })
		<-time.After(10 * time.Second)
		require.True(t, archiving(), "the saved copy must keep the last valid value")

		b.writeConfig(timing + `"postgresql":{"parameters":{"archive_mode":"off","work_mem":null}}}`)
		b.until("the problem clears", 20*time.Second, func() bool {
			return shown() == "" && n.fake.Settings().Parameters["archive_mode"] == "off"
		})
		require.NotContains(t, n.fake.Settings().Parameters, "work_mem", "null must remove the setting")
		connections := func() string { return n.fake.Settings().Parameters["max_connections"] }
		b.writeConfig(timing + `"postgresql":{"parameters":{"max_connections":200}}}`)
		b.until("the limit is applied", 10*time.Second, func() bool { return connections() == "200" })
		b.writeConfig(timing + `"postgresql":{"parameters":{"max_connections":"25O"}}}`)
		b.until("the typo is reported", 10*time.Second, func() bool { return n.reports(problemcode.DynamicConfigInvalid, "max_connections") })
		<-time.After(10 * time.Second)
		require.Equal(t, "200", connections())
		b.writeConfig(`[]`)
		b.until("an unparsable configuration is reported", 10*time.Second, func() bool {
			return n.reports(problemcode.DynamicConfigInvalid)
		})
		b.writeConfig(timing + `"postgresql":{}}`)
		b.until("the problem clears", 10*time.Second, func() bool { return shown() == "" })
	})
}

// Invalid bootstrap settings prevent creating a cluster, but not joining one.
func TestNoClusterFromUnusableSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubbleWith(t, map[string]any{"loop_wait": "2s", "failsafe_mode": false})
		defer b.stop()
		b.make("a")
		b.start("a")
		a := b.nodes["a"]
		b.until("the cause is reported", 10*time.Second, func() bool {
			return a.reports(problemcode.BootstrapConfigInvalid, "loop_wait", `"2s"`)
		})
		<-time.After(10 * time.Second)
		require.True(t, b.absent("initialize", cluster.KeyConfig))
		b.make("b")
		b.bootstrap = map[string]any{"failsafe_mode": false}
		b.start("b")
		b.until("another member bootstraps the cluster", 30*time.Second, func() bool {
			return b.leader() == b.nodes["b"] && len(a.node.Report().Problems) == 0
		})
	})
}
