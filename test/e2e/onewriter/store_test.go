package onewriter

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestStoreFrozen freezes the DCS for twice the ttl, with all members up or just after a replica failed. Without
// failsafe mode, the leader demotes itself once, the cluster regains a leader afterwards, and no acknowledged write is
// lost. With failsafe mode, writers are unaffected.
func TestStoreFrozen(t *testing.T) {
	for _, c := range []struct {
		name                  string // must be short: it becomes part of a socket path
		failsafe, replicaDown bool
	}{
		{"Plain", false, false}, {"PlainReplicaDown", false, true}, {"Failsafe", true, false},
		{"FailsafeReplicaDown", true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			testStoreFrozen(t, c.failsafe, c.replicaDown)
		})
	}
}

func testStoreFrozen(t *testing.T, failsafe, replicaDown bool) {
	t.Helper()
	f := unprivileged()
	o := f.options(t)
	terms := 2 // one until the deadline, one after the DCS recovers
	if failsafe {
		o.BootstrapDCS = dcsConfig + "true"
		terms = 1
	}
	testEnv := newTestbed(t, o, f)
	var outages []time.Duration
	for range requiredRuns(t, 20, 1) {
		s := testEnv.freezeStore(t, replicaDown)
		require.Len(t, s.spans, terms, "terms")
		require.Zero(t, s.overlap)
		require.Zero(t, s.lost, "lost acknowledged writes")
		if failsafe {
			require.Less(t, s.outage, time.Second, "time without acknowledgements")
		}
		outages = append(outages, s.outage)
	}
	slices.Sort(outages)
	t.Logf("%d DCS outages; write outage: median %v, maximum %v", len(outages),
		outages[len(outages)/2], outages[len(outages)-1])
}

// outageResult is the effect of a DCS outage on the writers.
type outageResult struct {
	verdict
	lost int
}

// freezeStore freezes the DCS for twice the ttl, optionally after killing a replica.
func (f *testbed) freezeStore(t *testing.T, replicaDown bool) outageResult {
	t.Helper()
	rng := newRand(t.Name())
	leader := f.leader(30 * time.Second)
	require.NotNil(t, leader)
	from := f.load.reset()
	// Vary the timing of the fault within the HA cycle.
	rig.Sleep(context.Background(), rig.RandomDuration(rng, 500*time.Millisecond, 500*time.Millisecond+loopWait))
	if replicaDown {
		f.c.OtherNodes(leader)[0].KillMachine()
		rig.Sleep(context.Background(), rig.RandomDuration(rng, 0, ttl)) // varies the timing of the fault
	}
	began := time.Now()
	rig.FreezeAll(f.c.Store)
	rig.Sleep(context.Background(), 2*ttl) // the duration of the fault
	rig.ThawAll(f.c.Store)
	thawed := time.Now()
	rig.Eventually(t, failoverTimeout, "a write is acknowledged", func() bool {
		n := f.c.Leader()
		if n == nil {
			return false
		}
		a, ok := f.load.last(n)
		return ok && a.at.After(thawed)
	})
	rig.Sleep(context.Background(), ttl) // Observe that the recovery of the DCS causes no overlap.
	acks := f.load.record()
	f.heal()
	leader = f.leader(60 * time.Second)
	require.NotNil(t, leader, "the cluster is healthy again")
	s := outageResult{verdict: checkSingleWriter(acks, began, nil)}
	var err error
	s.lost, err = f.lost(leader, acks, from)
	require.NoError(t, err)
	t.Logf("%d terms, longest write outage %v, %d writes lost", len(s.spans), s.outage, s.lost)
	return s
}
