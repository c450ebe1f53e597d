package lifecycle

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// A proxy releases the connections that it holds as soon as the topology names a primary, so the first one must succeed.
func TestAnnouncedPrimaryAcceptsWrites(t *testing.T) {
	g := newGuide(t, 3)
	g.awaitWhole(3)
	w := g.watchTopology()
	leader := g.awaitAnnouncedPrimary(w)
	require.True(t, initrig.Await(func() bool {
		out, _ := leader.Command("check", "--verbose")
		return strings.Contains(out, "Proxies:  1 to "+leader.Name)
	}))

	for _, event := range []string{"restart", "switchover", "failover"} {
		former, done := leader, make(chan error, 1)
		go func() {
			var err error
			switch event {
			case "restart":
				_, err = former.Command("restart", "main", former.Name, "--force")
			case "switchover":
				_, err = former.Command("switchover", "--force")
			default:
				former.Kill()
			}
			done <- err
		}()
		awaitTopology(t, w, func(now proxy.Topology) bool { return now.Primary.Name != former.Name })
		leader = g.awaitAnnouncedPrimary(w)
		t.Logf("%s: %s announced at %s", event, leader.Name, time.Now().Format(time.StampMilli))
		conn, err := leader.Connect(t.Context())
		require.NoError(t, err, event)
		_, err = conn.Exec(t.Context(), "INSERT INTO t VALUES ('')")
		require.NoError(t, err, event)
		_ = conn.Close(t.Context())
		require.NoError(t, <-done, event)
		if event != "failover" {
			g.awaitWhole(3)
		}
	}
}

// watchTopology follows the cluster with a new proxy token.
func (g *guide) watchTopology() *proxy.Watcher {
	w, err := proxy.Watch(g.t.Context(), proxy.WatchConfig{Token: g.Members[0].Run("token", "create", "--proxy")})
	require.NoError(g.t, err)
	g.t.Cleanup(w.Close)
	return w
}

func (g *guide) awaitAnnouncedPrimary(w *proxy.Watcher) *initrig.Member {
	name := awaitTopology(g.t, w, func(now proxy.Topology) bool { return now.Primary.Name != "" }).Primary.Name
	return g.Members[slices.IndexFunc(g.Members, func(m *initrig.Member) bool { return m.Name == name })]
}

func awaitTopology(t testing.TB, w *proxy.Watcher, ok func(proxy.Topology) bool) proxy.Topology {
	t.Helper()
	timeout := time.After(initrig.Timeout)
	for {
		now, changed := w.Topology()
		if ok(now) {
			return now
		}
		select {
		case <-changed:
		case <-timeout:
			t.Fatalf("the topology is still %+v", now)
		}
	}
}
