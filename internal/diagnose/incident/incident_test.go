package incident_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// A gap in a leader's log is reported, and the report claims nothing that the missing events could contradict.
func TestReportWithLogGap(t *testing.T) {
	forgot := events.Event{At: at(150), Member: "a", Kind: events.LogGap}
	all := []events.Event{
		{At: at(10), Member: "b", Kind: events.Follows, Other: "a", Epoch: 1, Timeline: 1},
		{At: at(109), Member: "b", Kind: events.BecamePrimary, Epoch: 2, Timeline: 2,
			Last: &events.PreviousLeader{Member: "a", Epoch: 1, LastSeen: at(100)}},
		{At: at(120), Member: "b", Kind: events.StoppedWrites, Epoch: 2, Planned: true, Reason: "switchover"},
		forgot,
		{At: at(150), Member: "a", Kind: events.BecamePrimary, Epoch: 3, Timeline: 3, Detail: "already accepting writes"},
		{At: at(151), Member: "b", Kind: events.Follows, Other: "a", Epoch: 3, Timeline: 3, Began: at(121)},
	}
	leaders, outages := incident.Reconstruct(all, at(200))
	require.Len(t, leaders, 3)
	require.True(t, leaders[0].ApproximateStart, "the start of its term is unknown")
	require.Len(t, outages, 2)
	require.Equal(t, []string{"a"}, outages[0].Missing)
	require.Equal(t, "not recorded; a was last known to be the primary at 03:03:40",
		outages[1].Cause)
	require.False(t, outages[1].Loss.Certain)

	forgot.Since = at(60)
	incidents := incident.Find([]events.Event{forgot, forgot}, at(200))
	require.Len(t, incidents, 1)
	require.Contains(t, incidents, incident.Incident{Kind: incident.KindEventsMissing, Members: []string{"a"}, From: at(60),
		Until: at(150), Text: "the events of a from 2026-05-04 03:03:00 UTC to 2026-05-04 03:04:30 UTC are lost or corrupt, so this report may be incomplete"})
}

// The outage after a term that only a follower has noticed is dated from before that term. The report must not claim that its
// member was the primary then.
func TestTermKnownOnlyToFollower(t *testing.T) {
	_, outages := incident.Reconstruct([]events.Event{
		{At: at(10), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1},
		{At: at(20), Since: at(20), Member: "a", Kind: events.StoppedWrites, Reason: "deadline", Epoch: 1},
		{At: at(100), Member: "c", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2},
		{At: at(109), Member: "c", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 3, Timeline: 3},
	}, at(200))
	require.Len(t, outages, 2)
	require.Equal(t, at(20), outages[0].Began)
	require.Equal(t, "not recorded; b had become the primary by 03:03:40", outages[0].Cause)
}

// If a member rejoins after losing its log, the loss is reported as unknown, not as pending.
func TestLossWithGap(t *testing.T) {
	_, outages := incident.Reconstruct([]events.Event{
		{At: at(10), Member: "b", Kind: events.Follows, Other: "a", Epoch: 1, Timeline: 1},
		{At: at(109), Member: "b", Kind: events.BecamePrimary, Epoch: 2, Timeline: 2,
			Last: &events.PreviousLeader{Member: "a", Epoch: 1, LastSeen: at(100)}},
		{At: at(150), Member: "a", Kind: events.LogGap},
		{At: at(151), Member: "a", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2},
	}, at(200))
	require.Len(t, outages, 1)
	require.Equal(t, "unknown; the events of a that would show whether b lacked any commits are missing",
		outages[0].Loss.Text)
	require.Equal(t, "there is no record that a rejoined", outages[0].After)
}

// The members' events about DCS outages and pauses are merged.
func TestIncidents(t *testing.T) {
	newEvent := func(member, what string, since, until float64) events.Event {
		e := events.Event{Member: member, Kind: what, At: at(until)}
		if since > 0 {
			e.Since = at(since)
		}
		return e
	}
	incidents := incident.Find([]events.Event{
		{Member: "a", Kind: eventlog.MemberAbsent, Other: "c", Since: at(1), At: at(5)},
		{Member: "b", Kind: eventlog.MemberAbsent, Other: "c", Since: at(2), At: at(6)},
		{Member: "b", Kind: eventlog.MemberAbsent, Other: "a", Since: at(3), At: at(7)},
		newEvent("b", events.DCSUnreachable, 11, 30), newEvent("a", events.DCSUnreachable, 10, 31), newEvent("a", events.DCSUnreachable, 100, 110),
		newEvent("a", events.Paused, 0, 200), newEvent("b", events.Paused, 0, 201), newEvent("b", events.Paused, 200, 260),
		newEvent("a", events.Paused, 200, 261), newEvent("a", events.Started, 0, 300), newEvent("a", events.Paused, 0, 400),
		newEvent("a", events.Started, 0, 450), newEvent("a", events.Paused, 0, 450.5),
	}, at(500))
	var texts []string
	for _, r := range incidents {
		texts = append(texts, r.Text)
	}
	require.Equal(t, []string{
		"the cluster has been paused since 2026-05-04 03:08:40 UTC",
		"the cluster was paused from 2026-05-04 03:05:20 UTC to 2026-05-04 03:06:20 UTC",
		"a could not reach the DCS from 2026-05-04 03:03:40 UTC to 2026-05-04 03:03:50 UTC",
		"a, b could not reach the DCS from 2026-05-04 03:02:10 UTC to 2026-05-04 03:02:31 UTC",
		"a was absent from the DCS from 2026-05-04 03:02:03 UTC to 2026-05-04 03:02:07 UTC; it may have been down earlier",
		"c was absent from the DCS from 2026-05-04 03:02:01 UTC to 2026-05-04 03:02:05 UTC; it may have been down earlier",
	}, texts)
}

// A member that is cut off from the DCS for longer does not extend the outage of the others.
func TestDCSOutagesOfDifferentLength(t *testing.T) {
	incidents := incident.Find([]events.Event{
		{Member: "b", Kind: events.DCSUnreachable, Since: at(30), At: at(50)},
		{Member: "d", Kind: events.DCSUnreachable, Since: at(1), At: at(51)},
		{Member: "c", Kind: events.DCSUnreachable, Since: at(31), At: at(52)},
		{Member: "a", Kind: events.DCSUnreachable, Since: at(32), At: at(70)},
	}, at(100))
	for i := range incidents {
		incidents[i].Text = ""
	}
	require.Equal(t, []incident.Incident{
		{Kind: incident.KindDCSOutage, Members: []string{"a"}, From: at(32), Until: at(70)},
		{Kind: incident.KindDCSOutage, Members: []string{"b", "c"}, From: at(30), Until: at(52)},
		{Kind: incident.KindDCSOutage, Members: []string{"d"}, From: at(1), Until: at(51)},
	}, incidents)
}

// If all members are stopped at once, the leader waits for a successor in vain, and its commits wait for the standbys meanwhile.
func TestSlowHandoverIsReported(t *testing.T) {
	for stoppedAt, isReported := range map[float64]bool{101: false, 106: true} {
		_, outages := incident.Reconstruct([]events.Event{
			{At: at(10), Member: "a", Kind: events.BecamePrimary, Epoch: 1, Timeline: 1},
			{At: at(100), Member: "a", Kind: eventlog.Decided, Reason: "stopping"},
			{At: at(stoppedAt), Since: at(stoppedAt), Member: "a", Kind: events.StoppedWrites, Epoch: 1, Planned: true, Reason: "stopping"},
			{At: at(110), Member: "b", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 2, Timeline: 2,
				Last: &events.PreviousLeader{Member: "a", Epoch: 1, Complete: true, HandedOver: true, Synchronous: "quorum"}},
		}, at(200))
		require.Equal(t, isReported, outages[0].Commits != "", outages[0].Commits)
	}
}

// A primary that is cut off from its synchronous standbys is fenced only after its successor has been promoted.
func TestOutageBeginsWhenStandbysLoseThePrimary(t *testing.T) {
	_, outages := incident.Reconstruct([]events.Event{
		{At: at(10), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1},
		{At: at(102), Member: "b", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 2, Timeline: 2,
			Last: &events.PreviousLeader{Member: "a", Epoch: 1, LastSeen: at(100), AcquiredAt: at(101), Synchronous: "quorum"}},
		{At: at(104), Since: at(104), Member: "a", Kind: events.StoppedWrites, Epoch: 1, Reason: "deadline"},
	}, at(200))
	require.Equal(t, at(100), outages[0].Began)
	require.Equal(t, at(102), outages[0].Ended)
}
