package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/api"
)

func TestPlannedOperationBecomesOverdue(t *testing.T) {
	var tracker plannedOperationTracker
	r := &api.Report{LoopAt: time.Unix(1, 0), IsLeader: true}
	kindAfter := func(d time.Duration) string {
		r.LoopAt = r.LoopAt.Add(d)
		tracker.update(r)
		return r.PeerStatus(r.LoopAt).Pgregent.Planned.Kind
	}
	r.Reason = string(policy.ReasonSwitchover)
	require.Empty(t, kindAfter(0), "a preparation interrupts nothing")
	r.Task = string(policy.TaskStop)
	require.Equal(t, "switchover", kindAfter(time.Hour))
	require.Equal(t, "switchover", kindAfter(plannedOperationTimeout/2))
	require.Empty(t, kindAfter(plannedOperationTimeout/2))
	require.Empty(t, kindAfter(time.Second), "a retry gets no more time")
}
