package policy

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/ancestry"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestMayEndAtFork(t *testing.T) {
	fork := wal.Position{Timeline: 1, LSN: 0x40000F8}
	for name, c := range map[string]struct {
		change func(*Server)
		want   bool
	}{
		"replay has reached the fork":          {func(*Server) {}, true},
		"replay is behind":                     {func(s *Server) { s.Replayed = 0x3000000 }, true},
		"a record after the fork was replayed": {func(s *Server) { s.Replayed = 0x4000130 }, false},
		"a record after the fork was received": {func(s *Server) { s.Branch.End.LSN = 0x4000130 }, false},
		"another timeline":                     {func(s *Server) { s.Branch.End.Timeline = 2 }, false},
		"replay is paused":                     {func(s *Server) { s.ReplayPaused = true }, false},
		"the replay position is unknown":       {func(s *Server) { s.Replayed = 0 }, false},
	} {
		s := Server{Branch: ancestry.Branch{End: wal.Position{Timeline: 1, LSN: 0x4004000}}, Replayed: fork.LSN}
		c.change(&s)
		require.Equal(t, c.want, mayHaveOnlyPartialRecordAfterFork(s, fork), name)
	}
}
