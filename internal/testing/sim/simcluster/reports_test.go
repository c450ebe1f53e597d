package simcluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/diagnose/overview"
)

// An incident report names what prolonged an outage: a pause, or a DCS outage. An incident that cost no writes is
// reported as well.
func TestOutageDelayCauses(t *testing.T) {
	overviewAfter := func(commands ...string) overview.Overview {
		p := NewScenario(Options{}, true)
		defer func() { p.World().Close() }()
		for _, c := range append([]string{"model writes=1s"}, commands...) {
			require.NoError(t, p.Do(c), c)
		}
		return requestOverview(t, p.World())
	}
	o := overviewAfter("cluster a b c", "run 20s", "pause on", "run 5s", "kill-postgres a", "run 60s", "pause off", "run 40s")
	require.Len(t, o.Outages, 1)
	require.Regexp(t, "; the cluster was paused from .* to .*, which disables automatic restart and failover$",
		o.Outages[0].Cause)
	require.Equal(t, incident.KindPaused, o.Incidents[0].Kind)

	cut := []string{"run 20s", "cut a dcs", "cut b dcs", "cut c dcs", "run 60s", "heal", "run 40s"}
	o = overviewAfter(append([]string{"cluster a b c"}, cut...)...)
	require.Len(t, o.Outages, 1)
	require.Contains(t, o.Outages[0].Cause, "; a, b, c could not reach the DCS from ")
	require.Contains(t, o.Outages[0].Cause, "a could not reach the DCS to renew its lease")
	require.Equal(t, incident.KindFence, o.Outages[0].Kind)

	o = overviewAfter(append([]string{"cluster a b c failsafe=on"}, cut...)...)
	require.Empty(t, o.Outages)
	require.Equal(t, []string{"a", "b", "c"}, o.Incidents[0].Members)
	require.Contains(t, o.Incidents[0].Text, "a, b, c could not reach the DCS from ")
}

// While a crashed primary recovers in place, the overview says so and why, and the replicas wait quietly.
func TestReportDuringCrashRecovery(t *testing.T) {
	s := situation{setup: "cluster a b c synchronous_mode=quorum; run 10s; logical-slot a; write a 6000000000; run 4s"}
	play := s.begin(t)
	w := play.World()
	readsDuring := func(d time.Duration) (reads int) {
		for _, n := range w.nodes {
			reads -= n.agent.store.readCount
		}
		w.Run(d)
		for _, n := range w.nodes {
			reads += n.agent.store.readCount
		}
		return reads
	}
	idle := readsDuring(20 * time.Second)
	s.do(t, play, "kill-postgres a; run 5s")
	assert.LessOrEqual(t, readsDuring(20*time.Second), idle*3/2)

	o := overviewBy(t, w.Node("b"))
	require.False(t, o.AcceptsWrites)
	assert.Regexp(t, "not failing over, because .* slot orders", o.Summary)
	assert.Contains(t, o.Outages[0].Advice, "a is still the leader")
	require.NotNil(t, o.Members[0].Progress)
	require.InEpsilon(t, 6e9, o.Members[0].Progress.TotalBytes, 0.01)

	require.True(t, w.RunUntil(time.Minute, w.Node("a").Writable))
	w.Run(500 * time.Millisecond)
	require.True(t, w.Node("b").pg.streaming && w.Node("c").pg.streaming, w.Status())
}

// A report says that commits wait for a synchronous standby of the new leader, and later for how long they did.
func TestOutageIncludesWaitForStandby(t *testing.T) {
	s := situation{setup: "cluster a b c synchronous_mode=quorum synchronous_mode_strict=true; run 10s"}
	play := s.begin(t)
	w := play.World()
	s.do(t, play, "tag c nofailover=true; run 4s; kill a")
	require.True(t, w.RunUntil(time.Minute, w.Node("b").isActiveLeader))
	s.do(t, play, "freeze c 3s")
	began := w.now
	w.Run(500 * time.Millisecond)
	require.Contains(t, overviewBy(t, w.Node("b")).Outages[0].Commits, "are not known to have resumed")
	waited := w.now - began
	_, first, _ := w.writes(10 * time.Second)
	first += waited
	require.Greater(t, first, 2*time.Second)

	o := requestOverview(t, w)
	assert.InDelta(t, (began + first).Seconds(), (simTimeOf(o.Outages[0].Ended) + time.Duration(o.Outages[0].StandbyWait)).Seconds(), 0.6)
	assert.Regexp(t, `^may have waited earlier .*; waited up to [23]\.\d s longer for a synchronous standby of b$`, o.Outages[0].Commits)
	require.NotEmpty(t, o.Why)
}

// An agent whose first observation is slow does not conclude that its data directory is unusable.
func TestSlowFirstObservation(t *testing.T) {
	w := situation{setup: "cluster a b; kill-agent b; slow-status b 1s; restart b; run 500ms"}.begin(t).World()
	require.Equal(t, "inspecting the data directory", overviewBy(t, w.Node("a")).Members[1].Detail)
}
