//go:build linux

package serverlog

import (
	"testing"

	"github.com/stretchr/testify/require"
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
		"zeros after a power loss":        {served: true, text: "LOG:  checkpoint starting: time\n2026-12-\x00\x00\x00\x00"},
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
		"stray prompts":   {text: "backend> backend> ", served: true},
		"missing library": {text: "/usr/bin/postgres: error while loading shared libraries: libicu.so.72: cannot open shared object file", want: "/usr/bin/postgres: error while loading shared libraries: libicu.so.72: cannot open shared object file"},
	} {
		t.Run(name, func(t *testing.T) { require.Equal(t, c.want, findExitReason(parseStderrLog(c.text), c.served)) })
	}
}

// TestLongStatement checks that a multi-line statement is not mistaken for an exit reason.
func TestLongStatement(t *testing.T) {
	got := findExitReason(parseStderrLog("LOG:  database system is ready to accept connections\n"+
		"FATAL:  terminating connection due to idle-session timeout\nSTATEMENT:  SELECT a\n\tFROM b\n\tWHERE c\n"), true)
	if got != "" {
		t.Errorf("exit reason %q", got)
	}
}

// TestNoSecretsInReasons checks that published reasons omit the LDAP and RADIUS passwords that PostgreSQL quotes from
// pg_hba.conf.
func TestNoSecretsInReasons(t *testing.T) {
	for _, message := range []string{
		`authentication option not in name=value format: hunter2 and more hunter2`,
		`could not parse RADIUS secret list "hunter2"`,
	} {
		logText := "LOG:  " + message + "\nCONTEXT:  line 3 of configuration file \"/x/pg_hba.conf\"\nFATAL:  could not load pg_hba.conf\n"
		for _, reason := range []string{StartupError(logText), findExitReason(parseStderrLog(logText), false)} {
			require.NotContains(t, reason, "hunter2")
			require.Contains(t, reason, message[:20])
		}
	}
}

// PostgreSQL repeats a command that failed, and its messages are published in the member's status.
func TestFailedCommandsAreNotPublished(t *testing.T) {
	for _, log := range []string{
		`FATAL:  command "echo "canary" | unlock" failed`,
		`FATAL:  recovery_end_command "notify canary": command not found`,
		"FATAL:  archive command failed with exit code 127\nDETAIL:  The failed archive command was: put canary",
	} {
		reason := findExitReason(parseStderrLog(log), false)
		require.Contains(t, reason, "command")
		require.NotContains(t, reason, "canary")
	}
}
