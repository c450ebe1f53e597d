package lifecycle

import (
	"bytes"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestUnmanagedPrimary checks that a forced failover is neither advised nor accepted while it would create a second primary.
func TestUnmanagedPrimary(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1", "--set", "ttl=20", "--set", "retry_timeout=5")
	pg2 := c.Join("pg2")
	c.Join("pg3")
	c.AwaitHealthy()
	pg1.Run("pause", "--wait")
	pg1.Stop()
	awaitCommandOutput(t, pg2, "CRITICAL no_leader", "check", "--verbose")
	pg2.Run("resume", "--wait")
	pg1.AwaitValue("SELECT pg_is_in_recovery()::text", "false")

	report := checkResult(pg2).Text()
	require.Contains(t, report, "CRITICAL unmanaged_primary")
	require.NotContains(t, report, "force a failover")
	require.NotContains(t, pg2.Run("list"), "cannot write")
	out, err := pg2.Command("failover", "--candidate", "pg2", "--force")
	require.Error(t, err, out)
	require.Contains(t, out, "still stream")

	pg1.Kill()
	awaitCommandOutput(t, pg2, "force a failover", "check", "--verbose")
	pg2.Run("failover", "--candidate", "pg2", "--force")
	pg2.AwaitValue("SELECT pg_is_in_recovery()::text", "false")
}

// TestMistypedScope checks the same for a standby that finds itself alone under another scope, and that the remedy works.
func TestMistypedScope(t *testing.T) {
	c := initrig.New(t)
	c.Init("pg1")
	pg2 := c.Join("pg2")
	c.Join("pg3")
	c.AwaitHealthy()
	original, err := os.ReadFile(pg2.Config)
	require.NoError(t, err)
	restartWith := func(config []byte) {
		pg2.Stop()
		require.NoError(t, os.WriteFile(pg2.Config, config, 0o600))
		pg2.Start()
	}

	restartWith(bytes.Replace(original, []byte("scope: main"), []byte("scope: mian"), 1))
	awaitCommandOutput(t, pg2, "CRITICAL scope_changed", "check")
	require.NotContains(t, checkResult(pg2).Text(), "force a failover")
	out, err := pg2.Command("failover", "--candidate", "pg2", "--force")
	require.Error(t, err, out)
	require.Contains(t, out, "set scope back to main")

	restartWith(original)
	awaitCheckOK(pg2)
}
