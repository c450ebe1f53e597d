package proxy

import (
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func newReadRouter(t *testing.T, config Config, topology Topology) *router {
	config.MaxLag = 100
	config.Log = slog.New(slog.DiscardHandler)
	r := newRouter(t.Context(), Read, config)
	r.setTopology(topology)
	return r
}

func serverAt(name, site string, lag int64) Server {
	return Server{Name: name, Address: name + ":5432", Site: site, Lag: lag}
}

func establishSession(t *testing.T, r *router, client netip.Addr) *session {
	t.Helper()
	s, err := r.await(t.Context(), request{deadline: time.Now().Add(patience), client: client})
	require.NoError(t, err)
	require.True(t, r.establish(s, client.IsValid()))
	return s
}

func TestReadsAreBalancedOverQualifyingServers(t *testing.T) {
	primary := serverAt("primary", "east", 0)
	east, west := serverAt("east", "east", 100), serverAt("west", "west", 0)
	lagging := serverAt("lagging", "east", 101)
	for name, c := range map[string]struct {
		config   Config
		standbys []Server
		want     map[string]int
	}{
		"within the lag": {Config{ReadFallback: true}, []Server{east, lagging, west}, map[string]int{"east": 2, "west": 2}},
		"own site":       {Config{Site: "east"}, []Server{east, west}, map[string]int{"east": 4}},
		"another site":   {Config{Site: "east", ReadFallback: true}, []Server{lagging, west}, map[string]int{"west": 4}},
		"fallback":       {Config{ReadFallback: true}, []Server{lagging}, map[string]int{"primary": 4}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReadRouter(t, c.config, ledBy(primary, c.standbys...))
			got := map[string]int{}
			for range 4 {
				got[establishSession(t, r, netip.Addr{}).server.Name]++
			}
			assert.Equal(t, c.want, got)
		})
	}
	assert.Empty(t, newReadRouter(t, Config{}, ledBy(primary, lagging)).snapshot().Servers)
}

func TestReadSessionsLeaveAServerThatKeepsLagging(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healthy := Topology{Standbys: []Server{serverAt("pg2", "", 0)}}
		lagging := Topology{Standbys: []Server{serverAt("pg2", "", 101), serverAt("pg3", "", 0)}}
		client := netip.MustParseAddr("10.0.0.9")
		r := newReadRouter(t, Config{}, healthy)
		s := establishSession(t, r, client)

		r.setTopology(lagging)
		<-time.After(drainDelay - time.Second)
		r.setTopology(healthy)
		r.setTopology(lagging)
		<-time.After(drainDelay - time.Second)
		require.NoError(t, s.ctx.Err())
		assert.Equal(t, "pg2", establishSession(t, r, client).server.Name, "it may be a cancel request")
		assert.Equal(t, "pg3", establishSession(t, r, netip.MustParseAddr("10.0.0.8")).server.Name)

		<-time.After(2 * time.Second)
		require.Error(t, s.ctx.Err())
		assert.Equal(t, "pg3", establishSession(t, r, client).server.Name)
	})
}

func TestImpairedStandbyKeepsItsSessionsButGetsNoNewOnes(t *testing.T) {
	for _, site := range []string{"", "east"} {
		synctest.Test(t, func(t *testing.T) {
			pg1, pg2, pg3 := serverAt("pg1", "", 0), serverAt("pg2", "east", 0), serverAt("pg3", "west", 0)
			client := netip.MustParseAddr("10.0.0.9")
			r := newReadRouter(t, Config{Site: site, ReadFallback: true}, ledBy(pg1, pg2))
			s := establishSession(t, r, client)

			pg2.Impaired = true
			r.setTopology(ledBy(pg1, pg2, pg3))
			for _, from := range []netip.Addr{client, {}, {}} {
				assert.Equal(t, "pg3", establishSession(t, r, from).server.Name)
			}
			<-time.After(2 * drainDelay)
			require.NoError(t, s.ctx.Err())

			pg3.Impaired = true
			r.setTopology(ledBy(pg1, pg2, pg3))
			assert.Equal(t, "pg2", establishSession(t, r, netip.Addr{}).server.Name, "all standbys are impaired")
		})
	}
}

func TestFallbackSessionsLeaveAFormerLeaderAtOnce(t *testing.T) {
	pg1, pg2 := serverAt("pg1", "", 0), serverAt("pg2", "", 0)
	for _, next := range []Topology{{Term: "2", Leader: "pg2"}, ledBy(pg2, pg1)} {
		r := newReadRouter(t, Config{ReadFallback: true}, ledBy(pg1))
		s := establishSession(t, r, netip.Addr{})
		r.setTopology(next)
		assert.Error(t, s.ctx.Err())
	}
}
