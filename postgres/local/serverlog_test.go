//go:build linux

package local

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/serverlog"
)

// failStart starts a server that is expected to fail, and returns the reason.
func (r *rig) failStart(s postgres.Settings) string {
	r.t.Helper()
	ctx := r.t.Context()
	_, err := r.Configure(ctx, s, postgres.RolePrimary, postgres.Upstream{})
	r.must(err)
	command, err := r.Command(ctx, postgres.RolePrimary)
	r.must(err)
	r.proc = pgtest.Start(r.t, command)
	err = r.WaitAccepting(ctx, r.proc.PID())
	var start *postgres.StartError
	require.ErrorAs(r.t, err, &start)
	require.ErrorIs(r.t, err, postgres.ErrNotRunning)
	require.Equal(r.t, start.Err.Error(), r.Observe(ctx).ExitReason)
	return err.Error()
}

// The reason for a failed start is found with every log destination.
func TestStartFails(t *testing.T) {
	r := newRig(t, "15", nil)
	r.must(r.Initdb(t.Context(), nil))
	for _, destination := range []string{"", "stderr", "csvlog", "jsonlog"} {
		t.Log("logging to", destination)
		s := r.settings()
		if destination != "" {
			s.Parameters["logging_collector"], s.Parameters["log_destination"] = "on", destination
		}
		r.start(postgres.RolePrimary, s, postgres.Upstream{})
		require.Empty(t, r.Observe(t.Context()).ExitReason, "the log of an earlier server must be ignored")
		r.proc.Stop(syscall.SIGINT)
		require.Empty(t, r.Observe(t.Context()).ExitReason, "a requested shutdown is not a failure")

		segments, err := filepath.Glob(r.dir.Join("pg_wal", "0*"))
		r.must(err)
		for _, f := range segments {
			r.must(os.Rename(f, r.dir.Join(filepath.Base(f))))
		}
		require.Contains(t, r.failStart(s), "PANIC: could not locate a valid checkpoint record")
		for _, f := range segments {
			r.must(os.Rename(r.dir.Join(filepath.Base(f)), f))
		}
	}
}

// The log of a running server is rotated, and later output is kept.
func TestServerLogIsBounded(t *testing.T) {
	r := newRig(t, "15", nil).primary()
	path := r.cfg.ServerLog
	require.Equal(t, filepath.Join(r.cfg.StateDir, "postgresql.log"), path)
	r.must(fsutil.AppendText(path, strings.Repeat("LOG:  filler\n", serverlog.MaxSize/13+1)))
	r.Observe(t.Context())
	require.Less(t, fsutil.FileSize(path), int64(serverlog.MaxSize))
	require.Greater(t, fsutil.FileSize(path+".1"), int64(serverlog.MaxSize), "the old content must be preserved")
	before := fsutil.FileSize(path)
	r.sql("DO $$ BEGIN RAISE LOG 'after the change'; END $$")
	deadline := time.Now().Add(10 * time.Second)
	for fsutil.FileSize(path) == before && time.Now().Before(deadline) {
		r.Observe(t.Context())
	}
	b, err := os.ReadFile(path)
	r.must(err)
	require.Contains(t, string(b), "after the change")
	require.NotContains(t, string(b), "\x00", "the server appends, so the file must have no hole")
}
