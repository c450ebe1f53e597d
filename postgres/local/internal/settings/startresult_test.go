//go:build linux

package settings

import (
	"testing"

	"github.com/stretchr/testify/require"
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
