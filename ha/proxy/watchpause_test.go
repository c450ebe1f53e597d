package proxy_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

// announce publishes the last report again, with the given cutover.
func (m *scriptedMember) announce(cutover int) {
	m.republish(func(r *api.Report) { r.Cutover = cutover })
}

func (m *scriptedMember) republish(change func(*api.Report)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := *m.report
	close(m.replaced)
	m.replaced = make(chan struct{})
	r.Replaced = m.replaced
	change(&r)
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
	unpaused := m.proxies.Unconfirmed(1, time.Hour)
	require.Len(t, unpaused, 1, "the leader does not wait for a proxy without a pool")
	require.Equal(t, "pooled", unpaused[0].Name)

	// Another holder of the token cannot acknowledge for this pool, even with its ID and a stream of its own.
	other := m.proxies.Add(health.Proxy{ID: unpaused[0].ID}, true)
	for _, id := range []string{"1", ".1", other.AnnouncementID(1)} {
		response := get(t, m.api, topology.Path+"?proxy="+unpaused[0].ID+"&primary=forged&paused="+id, topology.Authorization(token))
		require.Equal(t, http.StatusOK, response.Code)
		require.NotContains(t, response.Body.String(), "cutover")
	}
	other.Remove()
	require.Len(t, m.proxies.Unconfirmed(1, time.Hour), 1)
	require.NotEqual(t, "forged", m.proxies.Unconfirmed(1, time.Hour)[0].Primary)

	began := time.Now()
	pooled.SetUnmoved(3)
	require.Eventually(t, func() bool {
		m.proxies.RecordStop()
		return len(m.proxies.UnmovedSince(began)) == 1
	}, topology.CheckInInterval/2, time.Millisecond, "a proxy that never confirms its pause tells how far it is")
	require.Empty(t, m.proxies.UnmovedSince(time.Now()))

	pooled.SetPaused(true)
	require.Eventually(t, func() bool { return len(m.proxies.Unconfirmed(1, time.Hour)) == 0 }, time.Minute, time.Millisecond)
	require.Len(t, m.proxies.Unconfirmed(2, time.Hour), 1, "an acknowledgment applies to one cutover")
	m.announce(2)
	require.Eventually(t, func() bool { return len(m.proxies.Unconfirmed(2, time.Hour)) == 0 }, time.Minute, time.Millisecond)
	m.announce(0)
	awaitTopology(t, pooled, isAnnounced(false))

	// A leader that has failed cannot withdraw its announcement.
	m.announce(3)
	awaitTopology(t, pooled, isAnnounced(true))
	m.stop()
	awaitTopology(t, pooled, isAnnounced(false))
}

// A proxy checks in while it prepares, so that the leader can tell it from one that has failed.
func TestPreparation(t *testing.T) {
	t.Parallel()
	m, _, token := startWithToken(t)
	w := watch(t, proxy.WatchConfig{Token: token.Encode(), HasPool: true})
	awaitTopology(t, w, primaryIs("pg1"))
	require.Eventually(t, func() bool { return len(m.proxies.Unconfirmed(1, topology.PauseTimeout)) == 0 }, time.Minute, time.Millisecond,
		"an idle proxy is silent")

	m.republish(func(r *api.Report) { r.Preparation.ID = 1 })
	require.Equal(t, "pg1", awaitTopology(t, w, func(t proxy.Topology) bool { return t.Preparing }).Primary.Name)
	require.Eventually(t, func() bool { return len(m.proxies.Unconfirmed(1, topology.PauseTimeout)) == 1 },
		topology.CheckInInterval/2, time.Millisecond)
	w.SetPrepared(true)
	require.Eventually(t, func() bool { return len(m.proxies.Unconfirmed(1, time.Hour)) == 0 }, time.Minute, time.Millisecond)
}

// A load balancer, such as a Kubernetes Service, can pass a stream to the leader and the acknowledgment to another member.
func TestAcknowledgmentBehindALoadBalancer(t *testing.T) {
	t.Parallel()
	m, _, token := startWithToken(t)
	balancer := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if !req.URL.Query().Has(topology.ParamPaused) {
			m.server.Config.Handler.ServeHTTP(w, req)
		}
	}))
	balancer.TLS = m.server.TLS
	balancer.StartTLS()
	t.Cleanup(balancer.Close)
	token.Servers = []string{balancer.Listener.Addr().String()}
	w := watch(t, proxy.WatchConfig{Token: token.Encode(), HasPool: true})
	require.Eventually(t, func() bool { return m.streams.Load() == 2 }, time.Minute, time.Millisecond)
	w.SetPrepared(true)
	w.SetPaused(true)

	m.republish(func(r *api.Report) { r.Preparation.ID = 1 })
	m.awaitConfirmation(1)
	m.republish(func(r *api.Report) { r.Preparation.ID, r.Cutover = 0, 2 })
	m.awaitConfirmation(2)
}

func TestLostAcknowledgmentIsRepeated(t *testing.T) {
	t.Parallel()
	m, _, token := startWithToken(t)
	w := watch(t, proxy.WatchConfig{Token: token.Encode(), HasPool: true})
	awaitTopology(t, w, primaryIs("pg1"))
	w.SetPrepared(true)
	m.losesAcknowledgment.Store(true)
	m.republish(func(r *api.Report) { r.Preparation.ID = 1 })
	m.awaitConfirmation(1)
	require.False(t, m.losesAcknowledgment.Load())
}

func (m *scriptedMember) awaitConfirmation(announcement int) {
	m.t.Helper()
	isConfirmed := func() bool { return len(m.proxies.Unconfirmed(announcement, time.Hour)) == 0 }
	require.Eventually(m.t, isConfirmed, topology.CheckInInterval/2, time.Millisecond)
	require.NotEmpty(m.t, m.proxies.List())
}
