package policy

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/wal"
)

// The plan of a rewind gives the amount of WAL, which is measured, and no duration.
func TestRewindPlanGivesNoDuration(t *testing.T) {
	var v View
	v.Server.Redo, v.Server.Branch.End.LSN = 1<<30, 3<<30
	_, plan := withRewindEstimates(v, Rewind{Fork: wal.Position{LSN: 2 << 30}})
	require.Equal(t, "; pg_rewind has to read at least 2048 MB of WAL", plan)
}
