package main

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/sim"
	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

// TestExploration explores with a bug that most seeds expose. It must go on after the first failure, group the failures,
// and write scenarios that reproduce them.
func TestExploration(t *testing.T) {
	buggy := sim.Options{Bug: simcluster.BugNoGuardDeadline, Only: true, NoFailsafe: true, Focus: []string{"freeze"}}
	e, err := newExploration(t.TempDir(), 1, io.Discard)
	require.NoError(t, err)
	require.NoError(t, e.run(t.Context(), []sim.Configuration{{Name: "buggy", Seeds: 3, Options: buggy},
		{Name: "correct", Seeds: 1, Options: sim.Options{Only: true, Focus: []string{"switchover"}}}}, 1, 12))

	require.Equal(t, map[string]uint64{"buggy": 9, "correct": 3}, e.seeds)
	require.Zero(t, e.failures["correct"])
	require.Greater(t, e.failures["buggy"], len(e.groups))
	require.Error(t, e.summarize(), "failures make the program fail")

	files, err := filepath.Glob(filepath.Join(e.dir, "*", "*.txt"))
	require.NoError(t, err)
	require.Len(t, files, e.failures["buggy"])
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		require.NotEmpty(t, sim.Replay(sim.ParseCommands(string(text))).Violations, file)
	}
}
