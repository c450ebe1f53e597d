package e2e

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestNoAsynchronousCommitAfterSwitchover switches over in a cluster of two members. The first commit on the new primary
// must wait for the former one, although that restarts slowly and the new primary's checkpointer reloads nothing, as
// during a long checkpoint (hazard B2).
//
//make:ci
func TestNoAsynchronousCommitAfterSwitchover(t *testing.T) {
	// A standby runs restore_command when it starts. It blocks while a file exists next to the data directory.
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: quorumConfig,
		ExtraConfig: "  recovery_conf: {restore_command: 'while test -e $(pwd).hold; do sleep 0.1; done; exit 1'}\n"})
	c.StartAll()
	old := c.AwaitReady()
	successor := c.OtherNodes(old)[0]
	conn := openSession(t, successor, "")
	awaitSQL(t, conn, "current_setting('synchronous_standby_names') <> ''")
	runSQL(t, conn, "CHECKPOINT") // The checkpointer has reloaded when it responds.
	resumeCheckpointer := holdCheckpointer(t, successor)
	hold := old.DataDir + ".hold"
	require.NoError(t, os.WriteFile(hold, nil, 0o600))
	// The former primary would skip restore_command in favor of its new upstream, but not if it cannot write this marker.
	require.NoError(t, os.Mkdir(old.DataDir+"/pg_wal/pgregent.archive-bypassed", 0o700))

	code, text := old.Post("/switchover", `{"leader":"`+old.Name+`"}`)
	require.Equal(t, 200, code, text)
	awaitSQL(t, conn, "NOT pg_is_in_recovery()")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	committed := make(chan error, 1)
	go func() { committed <- conn.PgConn().Exec(ctx, "CREATE TABLE first ()").Close() }()
	watch := openSession(t, successor, "")
	awaitSQL(t, watch, "EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'CREATE%')")

	resumeCheckpointer()
	select {
	case err := <-committed:
		t.Fatalf("the commit returned without a standby: %v", err)
	case <-time.After(5 * time.Second): // Commits wait only one loop_wait for a standby that is lost.
	}
	require.NoError(t, os.Remove(hold))
	require.NoError(t, <-committed)
	c.AwaitReady()
}
