package e2e

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestSwitchoverWithExpiredReplicationUser leaves the new leader of a hand-written configuration without a standby. The expiry
// must be named once, and its remedy must work although no standby can acknowledge it.
func TestSwitchoverWithExpiredReplicationUser(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3,
		BootstrapDCS: fastConfig + "\n    synchronous_mode: quorum\n    synchronous_mode_strict: true"})
	c.StartAll()
	leader := c.AwaitReady()
	candidate := c.OtherNodes(leader)[0]
	var listed string
	awaitListed := func(pattern string) {
		t.Helper()
		found := rig.Await(2*time.Minute, func() bool {
			listed = unwrap(list(t, candidate))
			return regexp.MustCompile(pattern).MatchString(listed)
		})
		require.True(t, found, listed)
	}
	onPrimary(t, c, "ALTER ROLE replicator VALID UNTIL 'yesterday'")
	awaitListed(`Problem on \S+, \S+, \S+: the password of user "replicator" expired`)

	runPgregent(t, leader, "switchover", "--candidate", candidate.Name, "--force", "--allow-degraded")
	awaitListed("replication_refused")
	awaitListed("CRITICAL") // Commits are blocked.
	assert.Equal(t, 1, strings.Count(listed, "expired at"), listed)
	assert.NotContains(t, listed, "max_wal_senders")
	logged, err := os.ReadFile(leader.LogPath())
	require.NoError(t, err)
	assert.Contains(t, string(logged), "password_rejected")
	assert.NotRegexp(t, "condition cleared.*password_rejected", string(logged))

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	conn, err := pgx.Connect(ctx, c.DSN())
	require.NoError(t, err)
	defer conn.Close(ctx)
	remedy := regexp.MustCompile("[^`]*ALTER ROLE[^`]*").FindString(listed)
	_, err = conn.Exec(ctx, remedy)
	require.NoError(t, err, remedy)
	c.AwaitReady()
}
