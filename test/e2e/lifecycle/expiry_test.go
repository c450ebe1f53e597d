package lifecycle

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestSwitchoverWithExpiredReplicationUser leaves the new leader without a standby. The expiry must be named once, and its
// remedy must work although no standby can acknowledge it.
func TestSwitchoverWithExpiredReplicationUser(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1")
	pg2 := c.Join("pg2")
	c.Join("pg3")
	c.AwaitHealthy()
	pg1.Run("edit-config", "--force", "--set", "synchronous_mode_strict=true")
	var list string
	awaitListed := func(text string) {
		t.Helper()
		listed := initrig.Await(func() bool {
			list, _ = pg2.Command("list")
			return strings.Contains(list, text)
		})
		require.True(t, listed, list)
	}
	c.Exec("ALTER ROLE replicator VALID UNTIL 'yesterday'")
	awaitListed(`Problem on pg1, pg2, pg3: the password of user "replicator" expired`)

	pg1.Run("switchover", "--candidate", "pg2", "--force", "--allow-degraded")
	awaitListed("[replication_refused]")
	awaitListed("CRITICAL") // Commits are blocked.
	assert.Equal(t, 1, strings.Count(list, "expired at"), list)
	assert.NotContains(t, list, "max_wal_senders")
	assert.Contains(t, pg1.Log(), "password_rejected")
	assert.NotRegexp(t, "condition cleared.*password_rejected", pg1.Log())

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	conn, err := pg2.Connect(ctx)
	require.NoError(t, err)
	defer conn.Close(ctx)
	remedy := regexp.MustCompile("[^`]*ALTER ROLE[^`]*").FindString(list)
	_, err = conn.Exec(ctx, remedy)
	require.NoError(t, err, remedy)
	c.AwaitHealthy()
}
