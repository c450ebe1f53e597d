package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// delayedSwitchover is the outage above which a switchover counts as delayed, with a margin for a busy machine. The
// budget is 500 ms (hazard A19), which the benchmark measures.
const delayedSwitchover = 1500 * time.Millisecond

// TestSwitchoverWithObstacles checks that slow components that are not involved in a switchover do not delay it.
func TestSwitchoverWithObstacles(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: fastConfig,
		Parameters: []string{"archive_mode: on", `archive_command: "test ! -e ../slow || sleep 5"`}})
	c.StartAll()
	c.AwaitReady()
	switchover := func(t *testing.T, w *rig.Writer, old, target *rig.Node) {
		t.Helper()
		began := time.Now()
		code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, old.Name, target.Name))
		require.Equal(t, http.StatusOK, code, text)
		outage := w.AwaitLongestOutage(began, 20*time.Second)
		t.Logf("outage %v, response after %v: %s", outage, time.Since(began), text)
		require.LessOrEqual(t, outage, delayedSwitchover)
		rig.Eventually(t, 5*time.Second, "the candidate is the leader", target.IsPrimary)
		require.Zero(t, w.LostWrites(), "acknowledged writes lost in a planned switchover")
	}

	t.Run("ReplicaFrozen", func(t *testing.T) {
		old := c.AwaitLeader()
		target, frozen := c.OtherNodes(old)[0], c.OtherNodes(old)[1]
		signalAll := func(signal syscall.Signal) {
			for _, pid := range frozen.ServerPIDs() {
				if err := syscall.Kill(pid, signal); !errors.Is(err, syscall.ESRCH) { // A backend may have just exited.
					require.NoError(t, err)
				}
			}
		}
		signalAll(syscall.SIGSTOP)
		w := c.StartWriterOn([]*rig.Node{old, target}) // connecting to the frozen node would wait for the client's timeout
		defer w.Stop()
		switchover(t, w, old, target)
		signalAll(syscall.SIGCONT)
		c.AwaitHealthy(30 * time.Second)
	})

	t.Run("SlowArchiving", func(t *testing.T) {
		old := c.AwaitLeader()
		require.NoError(t, os.WriteFile(filepath.Join(c.RootDir, "slow"), nil, 0o600))
		archive(t, old)
		w := c.StartWriter()
		defer w.Stop()
		switchover(t, w, old, c.OtherNodes(old)[0])
	})
}

// archive creates a WAL segment that is still waiting for archive_command when the server stops.
func archive(t *testing.T, d *rig.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	conn := session(ctx, t, d)
	defer func() { _ = conn.Close(ctx) }()
	_, err := conn.Exec(ctx, "select pg_switch_wal()")
	require.NoError(t, err)
}

// session connects to a node's PostgreSQL server.
func session(ctx context.Context, t *testing.T, d *rig.Node) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(ctx, fmt.Sprintf(
		"host=127.0.0.1 port=%d user=postgres password=super-secret dbname=postgres", d.PGPort))
	require.NoError(t, err)
	return conn
}
