//go:build linux

package bootstrap

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// TestBootstrapRecoveryParameters checks that a new cluster does not modify the original's archive.
func TestBootstrapRecoveryParameters(t *testing.T) {
	require.Equal(t, map[string]string{"restore_command": "get", "recovery_target_name": "here",
		"recovery_target_action": "promote"},
		bootstrapRecoveryParameters(map[string]string{"restore_command": "get", "recovery_target_name": "here",
			"recovery_target_action": "pause", "archive_cleanup_command": "pg_archivecleanup /archive %r",
			"primary_conninfo": "host=original", "recovery_target_lsn": "", "work_mem": "1MB"}))
	require.Equal(t, "false", bootstrapRecoveryParameters(map[string]string{})["restore_command"])
}
