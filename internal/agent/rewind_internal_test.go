package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

func TestUsesPlannedEnd(t *testing.T) {
	require.True(t, stepUsesEstimatedWALEnd(postgres.Progress{Method: "crash recovery"}))
	require.True(t, stepUsesEstimatedWALEnd(postgres.Progress{Method: "pg_rewind"}))
	require.False(t, stepUsesEstimatedWALEnd(postgres.Progress{Method: "pg_rewind", TotalBytes: 1 << 30}))
	require.False(t, stepUsesEstimatedWALEnd(postgres.Progress{Method: "basebackup"}))
}
