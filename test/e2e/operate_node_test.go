package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func (n *libNode) show(t *testing.T, name string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	conn, err := pgx.Connect(ctx, fmt.Sprintf("postgres://postgres:secret@127.0.0.1:%d/postgres", n.port))
	if err != nil {
		return ""
	}
	defer conn.Close(ctx)
	var value string
	require.NoError(t, conn.QueryRow(ctx, "SELECT current_setting($1)", name).Scan(&value))
	return value
}

// configure merges a patch into the dynamic configuration.
func (n *libNode) configure(t *testing.T, patch map[string]any) {
	err := n.node.Admin().ChangeConfig(t.Context(), admin.ConfigChange{Patch: patch})
	require.NoError(t, err)
}

func maxConnections(n int) map[string]any {
	return map[string]any{"postgresql": map[string]any{"parameters": map[string]any{"max_connections": n}}}
}

// TestOperateNodes tests operator requests on embedded nodes with real PostgreSQL: a restart causes no second primary
// and no new timeline, max_connections follows the rules for standbys, old data is preserved, and pause is respected.
func TestOperateNodes(t *testing.T) {
	bin := postgrestest.BinDir(t, "15")
	root := t.TempDir()
	srv := memory.NewServer(dcs.Boottime())
	var nodes []*libNode
	for i := range 3 {
		nodes = append(nodes, startLib(t, srv.Open("/service/demo"), fmt.Sprintf("pg%d", i+1), root, bin))
	}
	await := func(what string, ok func() bool) { t.Helper(); rig.Eventually(t, 40*time.Second, what, ok) }
	all := func(ok func(*libNode) bool) func() bool {
		return func() bool {
			for _, n := range nodes {
				if !ok(n) {
					return false
				}
			}
			return healthy(nodes)
		}
	}
	await("the new cluster is healthy", func() bool { return healthy(nodes) })
	l := leaderOf(nodes)
	var replicas []*libNode
	for _, n := range nodes {
		if n != l {
			replicas = append(replicas, n)
		}
	}
	r := replicas[0]

	t.Run("RestartPrimary", func(t *testing.T) {
		before := l.agent.Report()
		done := make(chan error, 1)
		began := time.Now()
		go func() { done <- l.agent.Restart(context.Background(), api.RestartRequest{Role: "primary"}) }()
		for restarted := false; !restarted; {
			select {
			case err := <-done:
				require.NoError(t, err)
				restarted = true
			case <-time.After(5 * time.Millisecond):
			}
			require.True(t, l.agent.Report().IsLeader)
			for _, n := range replicas {
				require.False(t, n.agent.Report().IsLeader || n.agent.Report().Writable)
			}
		}
		t.Logf("restarted in %v", time.Since(began))
		await("healthy", func() bool { return healthy(nodes) })
		after := l.agent.Report()
		require.Equal(t, before.Epoch, after.Epoch)
		require.Equal(t, before.Server.Timeline, after.Server.Timeline)
		require.NotEqual(t, before.Server.PostmasterStart, after.Server.PostmasterStart)
	})

	t.Run("Raised", func(t *testing.T) {
		r.configure(t, maxConnections(130))
		await("a restart is pending", all(func(n *libNode) bool {
			return n.agent.Report().PendingRestart["max_connections"].New == "130"
		}))
		require.NoError(t, l.agent.Restart(t.Context(), api.RestartRequest{Pending: true}))
		// Replay is now paused on the replicas, and they restart by themselves.
		await("all members have the value", all(func(n *libNode) bool {
			return len(n.agent.Report().PendingRestart) == 0 && n.show(t, "max_connections") == "130"
		}))
	})

	t.Run("Lowered", func(t *testing.T) {
		r.configure(t, maxConnections(90))
		await("a restart is pending", all(func(n *libNode) bool {
			return n.agent.Report().PendingRestart["max_connections"].New == "90"
		}))
		require.NoError(t, r.agent.Restart(t.Context(), api.RestartRequest{}))
		await("the replica keeps its primary's value and still has a pending restart", all(func(n *libNode) bool {
			return n.agent.Report().PendingRestart["max_connections"].New == "90" &&
				n.show(t, "max_connections") == "130"
		}))
		require.NoError(t, l.agent.Restart(t.Context(), api.RestartRequest{}))
		for _, n := range replicas {
			await("the replica has received the primary's value", func() bool {
				return n.agent.Report().Server.Control.Settings["max_connections"] == 90
			})
			require.NoError(t, n.agent.Restart(t.Context(), api.RestartRequest{Role: "replica", Pending: true}))
		}
		await("all members have the value", all(func(n *libNode) bool {
			return len(n.agent.Report().PendingRestart) == 0 && n.show(t, "max_connections") == "90"
		}))
	})

	t.Run("Reinitialize", func(t *testing.T) {
		mark := filepath.Join(root, r.name, "old.mark")
		require.NoError(t, os.WriteFile(mark, nil, 0o600))
		require.NoError(t, r.agent.Reinitialize(api.ReinitializeRequest{FromLeader: true}))
		var refusal *api.Refusal
		require.ErrorAs(t, r.agent.Reinitialize(api.ReinitializeRequest{}), &refusal)
		require.Equal(t, "reinitialize already in progress", refusal.Text)
		await("the member is reinitialized", func() bool {
			_, err := os.Stat(mark)
			return errors.Is(err, os.ErrNotExist) && healthy(nodes)
		})
		_, err := os.Stat(filepath.Join(root, r.name+".old", "old.mark"))
		require.NoError(t, err, "the old data directory must be preserved")
		await("the configuration is saved to disk", func() bool {
			b, err := os.ReadFile(filepath.Join(root, r.name, "patroni.dynamic.json"))
			return err == nil && strings.Contains(string(b), `"max_connections":90`)
		})
	})

	t.Run("Paused", func(t *testing.T) {
		l.configure(t, map[string]any{"pause": true})
		await("all members are paused", all(func(n *libNode) bool { return n.agent.Report().Paused }))
		for _, n := range []*libNode{r, l} {
			require.NoError(t, n.agent.Restart(t.Context(), api.RestartRequest{}))
			await("healthy", func() bool { return healthy(nodes) })
		}
		before := r.agent.Report().Server.PostmasterStart
		require.NoError(t, r.agent.Reinitialize(api.ReinitializeRequest{}))
		await("the member is reinitialized", func() bool {
			s := r.agent.Report().Server
			return s.Responding && !s.PostmasterStart.Equal(before) && r.agent.Report().Task == "" && healthy(nodes)
		})
		pid := r.agent.Report().Server.Control.PostmasterPIDNow
		require.NotZero(t, pid)
		require.NoError(t, syscall.Kill(pid, syscall.SIGQUIT))
		await("the crash is detected", func() bool { return r.agent.Report().Reason == "paused" })
		<-time.After(3 * time.Second) // Observe that the server is not restarted.
		require.False(t, r.agent.Report().Server.Responding, "a server that crashes during a pause must stay down")
		require.NoError(t, r.agent.Restart(t.Context(), api.RestartRequest{}), "a requested restart must start the server")
		await("healthy", func() bool { return healthy(nodes) })
		l.configure(t, map[string]any{"pause": nil})
		await("healthy", func() bool { return healthy(nodes) })
		require.True(t, l.agent.Report().IsLeader)
	})
}
