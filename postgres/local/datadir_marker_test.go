//go:build linux

package local

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

// An error while checking a marker is no evidence of an interrupted rewind or clone, which would get the data replaced.
func TestUnreadableMarkerIsNotAnInterruption(t *testing.T) {
	s := &Server{cfg: Config{DataDir: t.TempDir(), StateDir: filepath.Join(t.TempDir(), "state")}}
	require.NoError(t, os.Symlink("state", s.cfg.StateDir)) // Every access fails with ELOOP.
	state, problem, _ := s.dataState()
	require.Equal(t, postgres.DataUnknown, state, problem)
}
