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

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// The inputs are real output of PostgreSQL 15 to 18, with various log_line_prefix values.
func TestFindExitReason(t *testing.T) {
	for name, c := range map[string]struct {
		text, want string
		served     bool
	}{
		"unknown parameter": {text: `2026-12-18 21:00:00.000 UTC [7] LOG:  unrecognized configuration parameter "foo" in file "/d/postgresql.auto.conf" line 1
2026-12-18 21:00:00.000 UTC [7] FATAL:  configuration file "/d/postgresql.auto.conf" contains errors`,
			want: `unrecognized configuration parameter "foo" in file "/d/postgresql.auto.conf" line 1; FATAL: configuration file "/d/postgresql.auto.conf" contains errors`},
		"port in use": {text: `LOG:  starting PostgreSQL 15.18
LOG:  could not bind IPv4 address "127.0.0.1": Address already in use
HINT:  Is another postmaster already running on port 5432? If not, wait a few seconds and retry.
WARNING:  could not create listen socket for "127.0.0.1"
FATAL:  could not create any TCP/IP sockets
LOG:  database system is shut down`,
			want: `could not bind IPv4 address "127.0.0.1": Address already in use (Is another postmaster already running on port 5432? If not, wait a few seconds and retry); FATAL: could not create any TCP/IP sockets`},
		"memory": {text: `FATAL:  could not map anonymous shared memory: Cannot allocate memory
HINT:  This error usually means that PostgreSQL's request exceeded available memory.`,
			want: `FATAL: could not map anonymous shared memory: Cannot allocate memory (This error usually means that PostgreSQL's request exceeded available memory)`},
		"disk full at run time": {served: true, text: `app@db FATAL:  password authentication failed for user "app"
PANIC:  could not write to file "pg_wal/xlogtemp.42": No space left on device
STATEMENT:  insert into t select 1
LOG:  server process (PID 42) was terminated by signal 6: Aborted
LOG:  shutting down because restart_after_crash is off`,
			want: `PANIC: could not write to file "pg_wal/xlogtemp": No space left on device`},
		"a client error is not the cause": {served: true, text: `FATAL:  unrecognized configuration parameter "x"`},
		"replay stops a standby": {text: `LOG:  database system is ready to accept read-only connections
FATAL:  could not receive data from WAL stream: server closed the connection unexpectedly
FATAL:  could not extend file "base/5/1259": No space left on device
HINT:  Check free disk space.
CONTEXT:  WAL redo at 0/1
LOG:  startup process (PID 9) exited with exit code 1
LOG:  terminating any other active server processes`,
			want: `FATAL: could not extend file "base/5/1259": No space left on device (Check free disk space)`},
		"out of memory": {served: true, text: `LOG:  server process (PID 42) was terminated by signal 9: Killed
DETAIL:  Failed process was running: select secret
LOG:  terminating any other active server processes`,
			want: `server process was terminated by signal 9: Killed`},
		"killed":          {text: "LOG:  starting PostgreSQL 15.18\nLOG:  redo starts at 0/1"},
		"stopped":         {text: "LOG:  received fast shutdown request\nFATAL:  the database system is shutting down"},
		"missing library": {text: "/usr/bin/postgres: error while loading shared libraries: libicu.so.72: cannot open shared object file", want: "/usr/bin/postgres: error while loading shared libraries: libicu.so.72: cannot open shared object file"},
	} {
		t.Run(name, func(t *testing.T) { require.Equal(t, c.want, findExitReason(parseText(c.text), c.served)) })
	}
}

// failStart starts a server that is expected to fail, and returns the reason.
func (r *rig) failStart(s postgres.Settings) string {
	r.t.Helper()
	ctx := r.t.Context()
	_, err := r.Configure(ctx, s, postgres.RolePrimary, postgres.Upstream{})
	r.must(err)
	command, err := r.Command(ctx, postgres.RolePrimary)
	r.must(err)
	r.proc = postgrestest.Start(r.t, command)
	err = r.WaitAccepting(ctx)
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

		segments, err := filepath.Glob(r.data("pg_wal", "0*"))
		r.must(err)
		for _, f := range segments {
			r.must(os.Rename(f, r.data(filepath.Base(f))))
		}
		require.Contains(t, r.failStart(s), "PANIC: could not locate a valid checkpoint record")
		for _, f := range segments {
			r.must(os.Rename(r.data(filepath.Base(f)), f))
		}
	}
}

// The log of a running server is rotated, and later output is kept.
func TestServerLogIsBounded(t *testing.T) {
	r := newRig(t, "15", nil).primary()
	path := r.cfg.ServerLog
	require.Equal(t, filepath.Join(r.cfg.StateDir, "postgresql.log"), path)
	r.must(appendTo(path, strings.Repeat("LOG:  filler\n", maxServerLogSize/13+1)))
	r.Observe(t.Context())
	require.Less(t, size(path), int64(maxServerLogSize))
	require.Greater(t, size(path+".1"), int64(maxServerLogSize), "the old content must be preserved")
	before := size(path)
	r.sql("DO $$ BEGIN RAISE LOG 'after the change'; END $$")
	deadline := time.Now().Add(10 * time.Second)
	for size(path) == before && time.Now().Before(deadline) {
		r.Observe(t.Context())
	}
	b, err := os.ReadFile(path)
	r.must(err)
	require.Contains(t, string(b), "after the change")
	require.NotContains(t, string(b), "\x00", "the server appends, so the file must have no hole")
}

// TestLongStatement checks that a multi-line statement is not mistaken for an exit reason.
func TestLongStatement(t *testing.T) {
	got := findExitReason(parseText("LOG:  database system is ready to accept connections\n"+
		"FATAL:  terminating connection due to idle-session timeout\nSTATEMENT:  SELECT a\n\tFROM b\n\tWHERE c\n"), true)
	if got != "" {
		t.Errorf("exit reason %q", got)
	}
}
