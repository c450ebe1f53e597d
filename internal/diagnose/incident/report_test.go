package incident_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
	"github.com/pgregent/pgregent/postgres/wal"
)

func at(seconds float64) time.Time {
	return time.Date(2026, 5, 4, 3, 2, 0, 0, time.UTC).Add(time.Duration(seconds * float64(time.Second)))
}

// A failed leader records no end, so it is inferred from the events of its successor.
func TestReportOfFailover(t *testing.T) {
	all := []events.Event{
		{At: at(109), Member: "b", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 2, Timeline: 2, Detail: "this node is the best of 2",
			Last: &events.PreviousLeader{Member: "a", Epoch: 1, LastSeen: at(100)}},
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1},
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1},
	}
	leaders, outages := incident.Reconstruct(all, at(200))
	require.Equal(t, []incident.Leadership{
		{Member: "b", Epoch: 2, Timeline: 2, From: at(109)},
		{Member: "a", Epoch: 1, Timeline: 1, From: at(0), Until: at(100), PresumedEnd: true},
	}, leaders)
	require.Len(t, outages, 1)
	o := outages[0]
	require.Equal(t, incident.KindFailover, o.Kind)
	require.Equal(t, []any{at(100), at(109), []string{"a"}, "a", "b"}, []any{o.Began, o.Ended, o.Missing, o.From, o.To})
	require.Equal(t, "b was the best of 2", o.Why)
	require.False(t, o.Loss.Certain)
}

// A leader that fails soon after taking over leaves no events. Those of its rejoined predecessor show what was lost.
func TestReportOfFailedSuccessor(t *testing.T) {
	position := func(lsn wal.LSN) wal.Position { return wal.Position{Timeline: 1, LSN: lsn} }
	all := []events.Event{
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1},
		{At: at(108), Member: "c", Kind: eventlog.Decided, Reason: "not-best",
			Detail: "b has more WAL than this node"},
		{At: at(109), Member: "c", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2, Began: at(109)},
		{At: at(120), Member: "a", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2, Began: at(109),
			Divergence: &events.Divergence{Fork: position(0x500), End: position(0x600), Bytes: 0x100, SavedTo: "there"}},
	}
	_, outages := incident.Reconstruct(all, at(200))
	require.Len(t, outages, 1)
	o := outages[0]
	require.Equal(t, "there are no events of a and b for this time", o.Caveat)
	require.Equal(t, incident.Loss{Certain: true, Bytes: 256, Text: "256 bytes of WAL that a had written and b had not " +
		"received; the WAL is saved on a in there"}, o.Loss)

	all[3].Other, all[3].Epoch, all[3].Timeline = "c", 3, 3 // it rejoined even later
	_, outages = incident.Reconstruct(all, at(200))
	require.Contains(t, outages[len(outages)-1].Loss.Text, "unknown; a rejoined")
}

// Patroni members record no events, so a report rules out no loss, and says why.
func TestReportWithPatroniMembers(t *testing.T) {
	start := events.Event{At: at(0), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1}
	stop := events.Event{At: at(50), Since: at(50), Member: "a", Kind: events.StoppedWrites, Epoch: 1, Reason: eventlog.ReasonCrashed}
	follows := func(seconds float64, timeline wal.Timeline) events.Event {
		return events.Event{At: at(seconds), Member: "b", Kind: events.Follows, Other: "p", Timeline: timeline}
	}
	returns := events.Event{At: at(52), Since: at(51), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 2,
		Timeline: 3, Last: &events.PreviousLeader{Member: "a", Epoch: 1, Patroni: true}}
	for name, c := range map[string]struct {
		later []events.Event
		want  []string
	}{
		"a Patroni member takes over": {[]events.Event{follows(60, 2)}, []string{"failover a p"}},
		"it is promoted again":        {[]events.Event{follows(60, 2), follows(90, 4)}, []string{"unknown p p", "failover a p"}},
		"its term may be unobserved":  {[]events.Event{returns}, []string{"restart a a"}},
	} {
		_, outages := incident.Reconstruct(append(c.later, start, stop), at(200))
		var got []string
		for _, o := range outages {
			got = append(got, o.Kind+" "+o.From+" "+o.To)
			require.False(t, o.Loss.Certain, name)
			require.Contains(t, o.Caveat, "Patroni members keep no event log", name)
		}
		require.Equal(t, c.want, got, name)
	}
}

// The log of a state directory that was returned to a snapshot ends in the middle of a term. That is not called a restart.
func TestReportAfterRollback(t *testing.T) {
	_, outages := incident.Reconstruct([]events.Event{
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1},
		{At: at(100), Member: "a", Kind: events.Started, Last: &events.PreviousLeader{Member: "a", Epoch: 1, LastSeen: at(10)}},
		{At: at(100), Since: at(10), Member: "a", Kind: events.StoppedWrites, Epoch: 1, Reason: eventlog.ReasonLost},
		{At: at(102), Since: at(101), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 2, Timeline: 1},
	}, at(200))
	require.Len(t, outages, 1)
	o := outages[0]
	require.Equal(t, []any{incident.KindUnknown, at(10), at(102), []string{"a"}}, []any{o.Kind, o.Began, o.Ended, o.Missing})
	require.Regexp(t, "^not recorded", o.Cause)
	require.False(t, o.Loss.Certain)
}

// A new leader whose agent notices the promotion late has only a wide interval for it. The outage has the outer bounds.
func TestReportWithDelayedFirstCycle(t *testing.T) {
	_, outages := incident.Reconstruct([]events.Event{
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1},
		{At: at(10), Since: at(9), Member: "a", Kind: events.StoppedWrites, Epoch: 1, Reason: "switchover", Planned: true},
		{At: at(13), Since: at(11), Member: "b", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 2, Timeline: 2},
		{At: at(14), Member: "a", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2},
	}, at(200))
	o := outages[0]
	require.Equal(t, []any{at(9), at(13)}, []any{o.Began, o.Ended})
}

// A restart of a member that did not record becoming the leader implies that it was the leader before.
func TestReportWithUnrecordedStart(t *testing.T) {
	leaders, outages := incident.Reconstruct([]events.Event{
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1},
		{At: at(10), Member: "a", Kind: events.StoppedWrites, Epoch: 1},
		{At: at(20), Member: "c", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2, Began: at(15)},
		{At: at(30), Since: at(29), Member: "b", Kind: events.BecamePrimary, Epoch: 2, Timeline: 2, Reason: "restarting"},
	}, at(200))
	require.True(t, leaders[1].ApproximateStart)
	require.Len(t, outages, 2)
	require.Equal(t, at(15), outages[1].Ended)
}

// A leader whose agent was stalled can record its promotion after that of its successor.
func TestReportWithStartNoticedAfterSuccessor(t *testing.T) {
	leaders, outages := incident.Reconstruct([]events.Event{
		{At: at(13), Since: at(9), Member: "a", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 1, Timeline: 1},
		{At: at(14), Since: at(13.5), Member: "a", Kind: events.StoppedWrites, Epoch: 1},
		{At: at(12), Member: "b", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 2, Timeline: 2},
	}, at(200))
	require.Equal(t, incident.Leadership{Member: "b", Epoch: 2, Timeline: 2, From: at(12)}, leaders[0])
	require.Empty(t, outages, "nothing shows when a was the primary")
}

// The acquisition of the lease does not show when a leader without events began to accept writes.
func TestReportWithPromotionLongAfterAcquisition(t *testing.T) {
	leaders, _ := incident.Reconstruct([]events.Event{
		{At: at(101), Since: at(10), Began: at(100), Member: "c", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2},
	}, at(200))
	require.Equal(t, []incident.Leadership{{Member: "b", Epoch: 2, Timeline: 2, From: at(100), ApproximateStart: true}}, leaders)
}

// A later timeline does not start a second term while the leader's own record of the first one lasts.
func TestReportWithLaterTimelineWithinTerm(t *testing.T) {
	leaders, outages := incident.Reconstruct([]events.Event{
		{At: at(10), Member: "b", Kind: events.BecamePrimary, Reason: "acquiring", Epoch: 2, Timeline: 2},
		{At: at(50), Member: "c", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 3},
		{At: at(100), Since: at(100), Member: "b", Kind: events.StoppedWrites, Epoch: 2},
	}, at(200))
	require.Len(t, leaders, 1)
	require.Len(t, outages, 1)
	require.Equal(t, at(100), outages[0].Began)
}
