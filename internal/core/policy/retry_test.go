package policy_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/policy"
)

// A server that comes up after its start timed out counts as started. A healthy leader must not step down because of
// it, and unrelated slow recoveries must not add up to a persistent failure.
func TestLateStartIsAStart(t *testing.T) {
	late := policy.Outcome{Kind: policy.TaskStartPrimary, Failed: "start timed out"}
	var tries policy.Retries
	now := time.Duration(0)
	for range 4 {
		now += 24 * time.Hour
		tries = tries.WithTaskOutcome(late, now)
		require.Empty(t, tries.PersistentStartError(now, 8*time.Second))
		tries = tries.WithServerResponse(now + time.Second)
	}
	late.Permanent = true
	tries = tries.WithTaskOutcome(late, now+time.Hour)
	require.NotEmpty(t, tries.PersistentStartError(now+time.Hour, 8*time.Second))
	tries = tries.WithServerResponse(now + time.Hour + time.Second)
	require.Empty(t, tries.PersistentStartError(now+time.Hour+time.Second, 8*time.Second))
}

// A standby that cannot disconnect from a failed leader is stopped instead. The election must not wait for the old backoff.
func TestStopEndsDisconnectBackoff(t *testing.T) {
	tries := policy.Retries{}.WithTaskOutcome(policy.Outcome{Kind: policy.TaskDisconnect, Failed: "no response"}, time.Second)
	require.Empty(t, tries.WithTaskOutcome(policy.Outcome{Kind: policy.TaskStop}, 2*time.Second))
}
