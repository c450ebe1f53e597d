//go:build linux

package settings

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

func TestNarrowSuspects(t *testing.T) {
	const (
		missing = `FATAL: could not restore file "00000002.history" from archive: command not found`
		command = itemRecovery + "restore_command"
	)
	require.Empty(t, itemsSuspectedOfStartFailure([]string{"archive_mode"}, missing))
	require.Equal(t, []string{command}, itemsSuspectedOfStartFailure([]string{"archive_mode", command}, missing))
	require.Len(t, itemsSuspectedOfStartFailure([]string{"archive_mode", command}, "FATAL: out of memory"), 2)
}

// TestTrustedItemsOutlastFailuresOfOthers fails every start for a cause that is among the last working settings, so that no
// suspect is guilty, until that cause is removed.
func TestTrustedItemsOutlastFailuresOfOthers(t *testing.T) {
	m := &Manager{dir: &datadir.Dir{StateDir: t.TempDir()}, log: slog.New(slog.DiscardHandler)}
	l := m.loadSettingsHistory()
	l.LastWorking = configItems{"ssl_ca_file": "gone", "ssl_ciphers": "old", itemHBA: "old"}
	wanted := configItems{"ssl_ca_file": "gone", "ssl_ciphers": "new", itemHBA: "new", "work_mem": "5MB"}
	call := &configureCall{settings: postgres.Settings{Trusted: []string{"pg_hba", "ssl_ciphers"}}, requestedDigest: wanted.digest()}
	for range 2 {
		usable, _ := l.revertFailedItems(wanted, wanted, nil)
		m.lastApplied = &AppliedConfig{items: usable, change: call}
		m.RecordStartFailure("FATAL: no")
	}
	usable, _ := l.revertFailedItems(wanted, wanted, nil)
	require.Equal(t, []string{"ssl_ciphers"}, usable.changedKeys(wanted))

	wanted["ssl_ca_file"] = "present"
	usable, _ = l.revertFailedItems(wanted, wanted, nil)
	require.Equal(t, wanted, usable)
}

func TestReloadDoesNotProveParametersThatNeedRestart(t *testing.T) {
	m := &Manager{dir: &datadir.Dir{StateDir: t.TempDir()}, restartParameters: map[string]bool{"huge_pages": true}}
	for _, prefix := range []string{"", itemAlterSystem, itemRecovery} {
		m.loadSettingsHistory().LastWorking = configItems{}
		m.recordWorkingConfig(t.Context(), configItems{prefix + "huge_pages": "on", "work_mem": "5MB"}, false)
		require.Equal(t, configItems{"work_mem": "5MB"}, m.history.LastWorking, prefix)
	}
}
