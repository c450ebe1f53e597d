//go:build linux

package settings

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

// An unusable setting in postgresql.auto.conf is commented out and remains requested, with or without a final newline.
func TestAlteredSettingsAreNotLost(t *testing.T) {
	m := &Manager{dir: &datadir.Dir{Path: t.TempDir()}, log: slog.New(slog.DiscardHandler)}
	path := filepath.Join(m.dir.Path, "postgresql.auto.conf")
	for _, step := range []struct {
		before, after string
		usable        map[string]string
	}{
		{"work_mem = '5MB'\nfoo=bar", "work_mem = '5MB'\n" + disabledPrefix + "foo = 'bar'\n",
			map[string]string{"work_mem": "5MB"}},
		{"work_mem = '5MB'\nfoo=bar", "work_mem = '4MB'\n" + disabledPrefix + "foo = 'bar'\n" + disabledPrefix +
			"work_mem = '5MB'\n", map[string]string{"work_mem": "4MB"}},
		{"work_mem = '5MB'", "work_mem = '5MB'\njit = 'off'\n", map[string]string{"work_mem": "5MB", "jit": "off"}},
		{"primary_conninfo = 'host=a password=b'\n", "", nil}, // managed by pgregent, and contains a secret
	} {
		require.NoError(t, os.WriteFile(path, []byte(step.before), 0o600))
		wanted, err := m.alterSystemParameters()
		require.NoError(t, err)
		_, err = m.writeAutoConf(wanted, step.usable)
		require.NoError(t, err)
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, step.after, string(content))
		again, err := m.alterSystemParameters()
		require.NoError(t, err)
		for name, value := range wanted {
			require.Equal(t, value, again[name])
		}
		_, err = m.writeAutoConf(again, again) // it can be used now
		require.NoError(t, err)
		content, err = os.ReadFile(path)
		require.NoError(t, err)
		require.NotContains(t, string(content), disabledPrefix)
	}
}

// TestSuspectsAreNamed checks that a failed start reports the settings' user-facing names and the server's message.
func TestSuspectsAreNamed(t *testing.T) {
	m := &Manager{dir: &datadir.Dir{StateDir: t.TempDir()}, log: slog.New(slog.DiscardHandler)}
	m.loadSettingsHistory().LastWorking = configItems{"work_mem": "4MB"}
	m.lastApplied = &AppliedConfig{change: &configureCall{}, items: configItems{"work_mem": "4MB", itemAlterSystem + "jit": "off", itemHBA: "x"}}
	m.RecordStartFailure("FATAL: no")
	const want = "PostgreSQL failed to start after a change to jit (set by ALTER SYSTEM), pg_hba: FATAL: no; " +
		"if the cause lay elsewhere, `pgregent restart` tries again"
	require.Equal(t, map[string]itemFailure{
		itemAlterSystem + "jit": {Value: "off", Reason: want}, itemHBA: {Value: "x", Reason: want},
	}, m.history.Failures)
}

func TestAlterSystemDuringDryRunIsPreserved(t *testing.T) {
	m := &Manager{dir: &datadir.Dir{Path: t.TempDir()}, log: slog.New(slog.DiscardHandler)}
	path := filepath.Join(m.dir.Path, "postgresql.auto.conf")
	require.NoError(t, os.WriteFile(path, []byte("work_mem = '5MB'\njit = 'off'\n"), 0o600))
	altered, err := m.alterSystemParameters()
	require.NoError(t, err)
	c := &configureCall{alterSystem: altered}

	const concurrent = "work_mem = '6MB'\nlock_timeout = '1s'\n" // changed, added, and jit is reset
	require.NoError(t, os.WriteFile(path, []byte(concurrent), 0o600))
	install := func(usable map[string]string) string {
		_, err := m.installAutoConf(c, usable)
		require.NoError(t, err)
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(content)
	}
	require.Equal(t, concurrent, install(altered))
	require.Equal(t, concurrent+"fsync = 'on'\n", install(map[string]string{"fsync": "on"}))
	require.Equal(t, concurrent, install(altered), "the agent's own write is not mistaken for ALTER SYSTEM")
}
