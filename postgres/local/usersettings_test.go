//go:build linux

package local

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
)

// restrictSessions gives all sessions defaults with which no maintenance is possible.
func (r *rig) restrictSessions() {
	r.sql("CREATE ROLE unprivileged")
	for _, setting := range []string{
		"role = unprivileged", "statement_timeout = 1", "lock_timeout = 1", "idle_session_timeout = 1",
		"idle_in_transaction_session_timeout = 1", "default_transaction_read_only = on",
		"default_transaction_isolation = serializable", "DateStyle = German", "bytea_output = escape",
		"standard_conforming_strings = off", "quote_all_identifiers = on", "exit_on_error = on",
	} {
		r.sql("ALTER ROLE CURRENT_USER SET " + setting)
		r.sql("ALTER DATABASE postgres SET " + setting)
	}
}

func TestRewindAndCloneIgnoreUserSettings(t *testing.T) {
	a, b, _, _ := divergeWithUnarchivedWAL(t, nil)
	b.restrictSessions()
	b.sql("ALTER DATABASE postgres SET session_preload_libraries = nosuch")
	b.configure(with(b.settings(), "idle_session_timeout", "1ms"))
	a.must(a.Rewind(t.Context(), b.source(), nil))
	c := newRig(t, "15", nil)
	c.must(c.Clone(t.Context(), b.source(), nil))
}

func testUpgradeIgnoresUserSettings(t *testing.T, from string, target feature.UpgradeTarget) {
	a := newRig(t, from, nil).primary()
	a.sql("CREATE TABLE public.t AS SELECT 1 AS i")
	a.restrictSessions()
	check, err := a.CheckUpgrade(t.Context(), target)
	require.NoError(t, err)
	require.Empty(t, check.Blockers)
	a.upgradeAlone(target, a.settings())
	warnings, err := a.RunPostUpgradeMaintenance(t.Context())
	require.NoError(t, err)
	require.Empty(t, warnings)
	require.Equal(t, "1", a.sql("SELECT i FROM public.t"))
}

// TestRelativeSocketDirectory checks that the agent uses TCP if no socket directory is absolute, as Patroni does.
func TestRelativeSocketDirectory(t *testing.T) {
	r := newRig(t, "15", func(c *Config) { c.UseUnixSocket = true })
	s := with(r.settings(), "unix_socket_directories", ".")
	s.HBA = []string{"host all all 127.0.0.1/32 scram-sha-256"}
	r.must(r.Initdb(t.Context(), nil))
	r.start(postgres.RolePrimary, s, postgres.Upstream{})
	require.Equal(t, "127.0.0.1", r.sql("SELECT host(inet_client_addr())"))
	r.refused(r.configure(s))
}

// TestFailedStartIsRetried covers a setting that prevents a start for a reason other than its own value.
func TestFailedStartIsRetried(t *testing.T) {
	r := newRig(t, "15", nil).primary()
	restartFallsBack := func(s postgres.Settings) {
		t.Helper()
		r.configure(s)
		r.proc.Stop(syscall.SIGINT)
		r.configure(s)
		command, err := r.Command(t.Context(), postgres.RolePrimary)
		r.must(err)
		r.proc = pgtest.Start(t, command)
		require.ErrorIs(t, r.WaitAccepting(t.Context(), r.proc.PID()), postgres.ErrNotRunning)
		r.start(postgres.RolePrimary, s, postgres.Upstream{})
		r.refused(r.configure(s), "logging_collector", s.Parameters["log_directory"])
	}
	s := with(r.settings(), "logging_collector", "on", "log_directory", "/proc/no/such/directory")
	restartFallsBack(s)
	restartFallsBack(s)
	r.restart(s) // Crash recovery does not risk a failed start.

	logs := filepath.Join(t.TempDir(), "logs")
	r.must(os.Mkdir(logs, 0o500))
	s = with(s, "log_directory", logs)
	r.refused(r.configure(s)) // The error was about the previous directory.
	restartFallsBack(s)

	r.must(os.Chmod(logs, 0o700))
	r.proc.Stop(syscall.SIGINT)
	r.start(postgres.RolePrimary, s, postgres.Upstream{})
	r.refused(r.configure(s))
	require.Equal(t, "on", r.sql("SHOW logging_collector"))
}
