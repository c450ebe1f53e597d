package journal

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// cycleAt returns an HA cycle at the given second, with the default timing.
func cycleAt(second int64) CycleSnapshot {
	m := CycleSnapshot{wallTime: time.Unix(second, 0)}
	m.Now = time.Duration(second) * time.Second
	m.Dynamic.LoopWait = 2 * time.Second
	m.Dynamic.RetryTimeout = 3 * time.Second
	m.Self.FenceHeadStart = time.Second
	return m
}

// An exit at the deadline of the lease is a fence, even if the view still shows an open epoch.
func TestCauseOfExitInOpenEpoch(t *testing.T) {
	const fenced = string(policy.ReasonDeadline)
	for name, c := range map[string]struct {
		exitSeenAt, deadline time.Duration
		paused               bool
		want                 string
	}{
		"after the deadline":       {exitSeenAt: 100 * time.Second, deadline: 86 * time.Second, want: fenced},
		"just before the deadline": {exitSeenAt: 100 * time.Second, deadline: 100200 * time.Millisecond, want: fenced},
		"valid lease":              {exitSeenAt: 100 * time.Second, deadline: 105 * time.Second, want: eventlog.ReasonCrashed},
		"lease expired afterward":  {exitSeenAt: 95 * time.Second, deadline: 99 * time.Second, want: eventlog.ReasonCrashed},
		"paused":                   {exitSeenAt: 100 * time.Second, deadline: 86 * time.Second, paused: true, want: eventlog.ReasonCrashed},
	} {
		t.Run(name, func(t *testing.T) {
			r := recorder{recorderState: recorderState{WritableEpoch: 1}}
			m := cycleAt(100)
			m.Dynamic.Pause = c.paused
			m.Lease = policy.Lease{Open: true, Epoch: 1, Remaining: c.deadline - m.Now}
			r.recordWritesStopped(m, writeTransition{since: time.Unix(80, 0), noticedAt: c.exitSeenAt})
			require.Equal(t, c.want, r.cycleEvents[0].Reason)
		})
	}
}

// The time in which the agent was stalled does not count as a DCS outage.
func TestDCSOutageExcludesStall(t *testing.T) {
	for name, c := range map[string]struct {
		failedAt    []int64
		succeededAt int64
		want        [][2]int64
	}{
		"no stall":               {[]int64{10, 15, 25}, 30, [][2]int64{{10, 30}}},
		"stall between cycles":   {[]int64{10, 15}, 40, [][2]int64{{10, 15}}},
		"stall during a read":    {[]int64{10, 15, 40}, 41, [][2]int64{{10, 15}}},
		"outage after the stall": {[]int64{10, 15, 40, 45}, 50, [][2]int64{{10, 15}, {40, 50}}},
	} {
		t.Run(name, func(t *testing.T) {
			var r recorder
			for _, second := range c.failedAt {
				m := cycleAt(second)
				m.DCSUnreachable = true
				r.recordFailoverObstacles(m)
			}
			r.recordFailoverObstacles(cycleAt(c.succeededAt))
			var got [][2]int64
			for _, e := range r.cycleEvents {
				got = append(got, [2]int64{e.Since.Unix(), e.At.Unix()})
			}
			require.Equal(t, c.want, got)
		})
	}
}

// A leader that lost the DCS also shuts down cleanly and releases the lease with all of its WAL, but names no successor.
func TestOnlyHandoverIsSwitchover(t *testing.T) {
	for target, want := range map[string]bool{"b": true, "": false} {
		r := recorder{memberName: "b"}
		m := cycleAt(100)
		m.LeaseRecord = lease.Record{Holder: "a", Epoch: 1, State: lease.StateReleased}
		m.Lease.Metadata.Target = target
		m.Lease.Metadata.End.LSN = 0x3000000
		r.rememberActionDetails(m, policy.Acquire{})
		last := *r.acquisitionEvent.Last
		last.Complete = true
		require.Equal(t, want, last.IsSwitchover(), target)
	}
}
