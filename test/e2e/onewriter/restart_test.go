package onewriter

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestAgentRestart checks that an agent that is killed and restarted before the deadline resumes as leader without
// affecting clients.
func TestAgentRestart(t *testing.T) {
	f := unprivileged()
	f.extra += "fence: {await_agent: 5}\n" // tolerate a busy machine
	testEnv := newTestbed(t, f.options(t), f)
	rng := newRand(t.Name())
	leader := testEnv.leader(30 * time.Second)
	require.NotNil(t, leader)
	testEnv.load.reset()
	failed, postmaster := testEnv.load.failures(leader), leader.PostmasterPID()
	var longest time.Duration
	for range requiredRuns(t, 20, 3) {
		rig.Sleep(t.Context(), rig.RandomDuration(rng, 0, loopWait)) // varies the timing of the fault
		leader.Kill()
		began := time.Now()
		leader.Start()
		rig.Eventually(t, ttl, "the restarted agent is the leader", leader.IsPrimary)
		longest = max(longest, time.Since(began))
		require.Equal(t, postmaster, leader.PostmasterPID(), "PostgreSQL must not be restarted")
		// The agent must renew before the next kill, or its deadline would pass. The second new version shows that it
		// has also passed the first renewal on to the guard.
		versions := map[uint64]bool{}
		rig.Eventually(t, time.Minute, "the lease is renewed", func() bool {
			if key, err := testEnv.c.Store.Get("lease"); err == nil {
				versions[key.Version] = true
			}
			return len(versions) > 2
		})
	}
	require.Zero(t, testEnv.load.failures(leader)-failed, "failed writes")
	v := checkSingleWriter(testEnv.load.record(), time.Now(), nil)
	require.Len(t, v.spans, 1, "terms")
	require.NotNil(t, testEnv.leader(10*time.Second), "the cluster is healthy")
	t.Logf("a restarted agent resumed as the leader within %v; %d writes, none failed", longest, v.spans[0].acks)
}
