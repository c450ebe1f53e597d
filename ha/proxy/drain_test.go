package proxy

import (
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestRunningQueriesOutlastTheDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healthy := Topology{Standbys: []Server{serverAt("pg2", "", 0)}}
		lagging := Topology{Standbys: []Server{serverAt("pg2", "", 101), serverAt("pg3", "", 0)}}
		client := netip.MustParseAddr("10.0.0.9")
		r := newReadRouter(t, Config{ReadDrainTimeout: time.Minute}, healthy)
		query := func(response int) *session {
			s := establishSession(t, r, client)
			require.True(t, s.traffic.record(true, 20))
			s.traffic.record(false, response)
			return s
		}
		waiting, receiving, idle := query(0), query(serverBufferSize), query(100)

		r.setTopology(lagging)
		<-time.After(drainDelay + time.Second)
		require.Error(t, idle.ctx.Err())
		require.NoError(t, waiting.ctx.Err())
		require.NoError(t, receiving.ctx.Err())
		other := establishSession(t, r, client)
		assert.Equal(t, "pg3", other.server.Name, "running queries must not attract their client's new sessions")

		r.setTopology(healthy)
		<-time.After(2 * time.Minute)
		require.True(t, waiting.traffic.record(true, 20), "the standby has caught up")

		r.setTopology(lagging)
		<-time.After(drainDelay + time.Minute - time.Second)
		require.NoError(t, waiting.ctx.Err())
		<-time.After(2 * time.Second)
		require.Error(t, waiting.ctx.Err())
		require.Error(t, receiving.ctx.Err())
	})
}

func TestQueriesOnAnUnlistedServerAreNotAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReadRouter(t, Config{ReadDrainTimeout: time.Minute}, Topology{Standbys: []Server{serverAt("pg2", "", 0)}})
		s := establishSession(t, r, netip.Addr{})
		s.traffic.record(true, 20)
		r.setTopology(Topology{})
		<-time.After(drainDelay + time.Second)
		require.Error(t, s.ctx.Err())
	})
}

// skipDrainDelay treats all servers of the route as if they had not qualified for drainDelay.
func (r *rig) skipDrainDelay() {
	router := r.routers[r.route]
	router.mu.Lock()
	defer router.mu.Unlock()
	for _, b := range router.backends {
		router.resetIdleSessions(b)
	}
}

func TestAFinishingSessionIsResetAtItsNextRequest(t *testing.T) {
	check := func(t *testing.T, r *rig, client, server net.Conn) {
		pass(t, client, server, "query")
		r.skipDrainDelay()
		pass(t, server, client, "result")
		_, _ = client.Write([]byte("next query"))
		requireReset(t, server)
		r.awaitStats(func(s Stats) bool { return s.Reset == 1 })
	}
	forEachRelay(t, func(t *testing.T, r *rig, client, server *net.TCPConn) { check(t, r, client, server) })
	forEachRelay(t, func(t *testing.T, r *rig, client, server *net.TCPConn) {
		pass(t, client, server, "query")
		pass(t, server, client, "result")
		r.skipDrainDelay()
		requireReset(t, client)
	})

	pg2 := newScriptedServer(t, "pg2")
	r := newRig(t, Read, Config{}, Topology{Standbys: []Server{pg2.Server}})
	client, err := r.DialReadContext(t.Context(), "tcp", "")
	require.NoError(t, err)
	_, err = client.Write(startupPacket)
	require.NoError(t, err)
	check(t, r, client, pg2.expect(t, startupPacket))
}

func TestTheReasonForHoldingIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r := newRouter(t.Context(), Read, Config{MaxLag: 100, Log: slog.New(slog.NewTextHandler(&log, nil))})
		r.setTopology(Topology{Standbys: []Server{serverAt("pg2", "", 4711)}})
		for range 2 {
			_, err := r.await(t.Context(), request{deadline: time.Now().Add(time.Second)})
			require.ErrorIs(t, err, ErrNoServer)
		}
		assert.Regexp(t, `^[^\n]*member=pg2 .*4711.* 100"\n$`, log.String())
	})
}
