//go:build linux

package local

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

//make:test
func TestParseVersionNumber(t *testing.T) {
	for text, want := range map[string]int{
		"postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)\n": 150018,
		"postgres (PostgreSQL) 19rc1 (Debian 19~rc1-1)\n":        190000,
		"error while loading shared libraries":                   0,
	} {
		require.Equal(t, want, parseVersionNumber(text), text)
	}
}

// The executable is run again when a package replaces it, and not otherwise.
//
//make:test
func TestInstalledVersionFollowsTheFile(t *testing.T) {
	dir := t.TempDir()
	runner := programs.New(slog.New(slog.DiscardHandler))
	runner.Paths()["postgres"] = filepath.Join(dir, "postgres")
	runs := filepath.Join(dir, "runs")
	install := func(version string) {
		script := "#!/bin/sh\necho >>" + runs + "\necho 'postgres (PostgreSQL) " + version + "'\n"
		require.NoError(t, os.WriteFile(filepath.Join(dir, "new"), []byte(script), 0o700))
		require.NoError(t, os.Rename(filepath.Join(dir, "new"), runner.Paths()["postgres"]))
	}
	var v installedVersionCache
	now := versionRetryInterval
	await := func(want int) { // A run can time out on a busy machine.
		for attempt := 0; v.versionNumber(runner, now) != want; attempt++ {
			require.Less(t, attempt, 60)
			now += versionRetryInterval
		}
	}
	install("17.4")
	await(170004)
	install("17.5")
	await(170005)
	require.NoError(t, os.Remove(runs))
	require.Equal(t, 170005, v.versionNumber(runner, now+2*versionRetryInterval))
	require.NoFileExists(t, runs)
}
