package proxy_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

// announce publishes the last report again, with the given cutover.
func (m *scriptedMember) announce(cutover int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := *m.report
	close(m.replaced)
	m.replaced = make(chan struct{})
	r.Replaced, r.Cutover = m.replaced, cutover
	m.report = &r
}

func TestCutover(t *testing.T) {
	t.Parallel()
	m, secrets, token := startWithToken(t)
	pooled := watch(t, proxy.WatchConfig{Token: token.Encode(), Name: "pooled", HasPool: true})
	plain := watch(t, proxy.WatchConfig{Token: token.Encode(), Name: "plain"})
	require.Equal(t, secrets.CACert, awaitTopology(t, pooled, primaryIs("pg1")).CACertificates)
	awaitTopology(t, plain, primaryIs("pg1"))
	isAnnounced := func(want bool) func(proxy.Topology) bool {
		return func(t proxy.Topology) bool { return t.Cutover == want }
	}

	m.announce(1)
	awaitTopology(t, pooled, isAnnounced(true))
	unpaused := m.proxies.UnpausedPools(1)
	require.Len(t, unpaused, 1, "the leader does not wait for a proxy without a pool")
	require.Equal(t, "pooled", unpaused[0].Name)

	// Another holder of the token cannot acknowledge for this pool, even with its ID and a stream of its own.
	other := m.proxies.Add(health.Proxy{ID: unpaused[0].ID}, true)
	for _, id := range []string{"1", ".1", other.CutoverID(1)} {
		response := get(t, m.api, topology.Path+"?proxy="+unpaused[0].ID+"&primary=forged&paused="+id, topology.Authorization(token))
		require.Equal(t, http.StatusOK, response.Code)
		require.NotContains(t, response.Body.String(), "cutover")
	}
	other.Remove()
	require.Len(t, m.proxies.UnpausedPools(1), 1)
	require.NotEqual(t, "forged", m.proxies.UnpausedPools(1)[0].Primary)

	pooled.SetPaused(true)
	require.Eventually(t, func() bool { return len(m.proxies.UnpausedPools(1)) == 0 }, time.Minute, time.Millisecond)
	require.Len(t, m.proxies.UnpausedPools(2), 1, "an acknowledgment applies to one cutover")
	m.announce(2)
	require.Eventually(t, func() bool { return len(m.proxies.UnpausedPools(2)) == 0 }, time.Minute, time.Millisecond)
	m.announce(0)
	awaitTopology(t, pooled, isAnnounced(false))

	// A leader that has failed cannot withdraw its announcement.
	m.announce(3)
	awaitTopology(t, pooled, isAnnounced(true))
	m.stop()
	awaitTopology(t, pooled, isAnnounced(false))
}
