package agent_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

// The leader serves while a proxy disconnects its idle sessions, and no proxy can delay an operation without a limit.
func TestLeaderWaitsForProxies(t *testing.T) {
	t.Run("switchover", func(t *testing.T) {
		testLeaderWaitsForProxies(t, cluster.StateRunning, func(b *bubble) (candidate string) {
			candidate = b.replica().name
			b.ask(b.leader().name, candidate)
			return candidate
		})
	})
	t.Run("stop", func(t *testing.T) {
		testLeaderWaitsForProxies(t, cluster.StateStopping, func(b *bubble) (candidate string) {
			leader := b.leader()
			leader.cancel()
			b.until("a candidate is chosen", time.Minute, func() bool { return leader.node.Report().Preparation.Candidate != "" })
			return leader.node.Report().Preparation.Candidate
		})
	})
}

func testLeaderWaitsForProxies(t *testing.T, state string, request func(*bubble) (candidate string)) {
	for name, c := range map[string]struct{ checksInFor, acknowledgesAfter, want time.Duration }{
		"working": {time.Hour, 100 * time.Second, 100 * time.Second},
		"endless": {time.Hour, time.Hour, 4 * time.Minute},
		"frozen":  {0, time.Hour, topology.PauseTimeout},
		"failing": {5 * time.Second, time.Hour, 5*time.Second + topology.PauseTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(t *testing.T, b *bubble) {
				leader := b.leader()
				proxies := leader.node.Report().Proxies
				stream := proxies.Add(health.Proxy{ID: "proxy"}, true)
				candidate := request(b)
				b.until("the preparation is announced", time.Minute, func() bool { return leader.node.Report().Preparation.ID != 0 })
				began := time.Now()
				waited := b.until("the preparation ends", 5*time.Minute, func() bool {
					r := leader.node.Report()
					if r.Preparation.ID == 0 {
						return true
					}
					require.Equal(t, state, r.State)
					require.True(t, r.Writable)
					require.Zero(t, r.Cutover)
					require.Equal(t, candidate, r.Preparation.Candidate)
					switch elapsed := time.Since(began); {
					case elapsed >= c.acknowledgesAfter:
						proxies.CheckIn("proxy", "", stream.AnnouncementID(r.Preparation.ID), 0)
					case elapsed < c.checksInFor:
						proxies.CheckIn("proxy", "", "", 0)
					}
					return false
				})
				require.InDelta(t, c.want.Seconds(), waited.Seconds(), 0.2)

				b.until("the cutover is announced", time.Minute, func() bool { return leader.node.Report().Cutover != 0 })
				waited = b.until("the primary stops", time.Minute, func() bool { return !leader.fake.WriteWAL(1) })
				require.InDelta(t, topology.PauseTimeout.Seconds(), waited.Seconds(), 0.2)
			})
		})
	}
}
