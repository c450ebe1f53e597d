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
		{At: at(109), Member: "b", Kind: events.BecamePrimary, Epoch: 2, Timeline: 2, Detail: "this node is the best of 2",
			Last: &events.PreviousLeader{Member: "a", Epoch: 1, LastSeen: at(100)}},
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Epoch: 1, Timeline: 1},
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Epoch: 1, Timeline: 1},
	}
	leaders, outages := incident.Reconstruct(all, at(200))
	require.Equal(t, []incident.Leadership{
		{Member: "b", Epoch: 2, Timeline: 2, From: at(109)},
		{Member: "a", Epoch: 1, Timeline: 1, From: at(0), Until: at(100), PresumedEnd: true},
	}, leaders)
	require.Len(t, outages, 1)
	o := outages[0]
	require.Equal(t, incident.KindFailover, o.Kind)
	require.Equal(t, []any{at(100), at(109), true, "a", "b"}, []any{o.Began, o.Ended, o.AtMost, o.From, o.To})
	require.Equal(t, "b was the best of 2", o.Why)
	require.False(t, o.Loss.Certain)
}

// A member that joins learns about many promotions at once.
func TestReportOfPromotions(t *testing.T) {
	learned := func(who string, on wal.Timeline, began float64) events.Event {
		return events.Event{At: at(500), Member: "c", Kind: eventlog.Promoted, Other: who, Timeline: on, Began: at(began)}
	}
	leaders, outages := incident.Reconstruct([]events.Event{learned("a", 2, 100), learned("b", 3, 200),
		learned("a", 4, 300), learned("a", 4, 300)}, at(600))
	require.Len(t, leaders, 3)
	require.Equal(t, []string{"a", "b", "a"}, []string{leaders[0].Member, leaders[1].Member, leaders[2].Member})
	require.Len(t, outages, 2)
}

// A leader that fails soon after taking over leaves no events. The other members' events show why it was chosen, and
// those of its rejoined predecessor show what was lost.
func TestReportOfFailedSuccessor(t *testing.T) {
	position := func(lsn wal.LSN) wal.Position { return wal.Position{Timeline: 1, LSN: lsn} }
	all := []events.Event{
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Epoch: 1, Timeline: 1},
		{At: at(108), Member: "c", Kind: eventlog.Decided, Reason: "not-best",
			Detail: "b has more WAL than this node"},
		{At: at(109), Member: "c", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2, Began: at(109)},
		{At: at(120), Member: "a", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2, Began: at(109),
			Divergence: &events.Divergence{Fork: position(0x500), End: position(0x600), Bytes: 0x100, SavedTo: "there"}},
	}
	_, outages := incident.Reconstruct(all, at(200))
	require.Len(t, outages, 1)
	o := outages[0]
	require.Equal(t, "c deferred to it (b has more WAL than c)", o.Why)
	require.Equal(t, incident.Loss{Certain: true, Bytes: 256, Text: "256 bytes of WAL that a had written and b had not " +
		"received; the WAL is saved on a in there"}, o.Loss)

	all[3].Other, all[3].Epoch, all[3].Timeline = "c", 3, 3 // it rejoined even later
	_, outages = incident.Reconstruct(all, at(200))
	require.Contains(t, outages[len(outages)-1].Loss.Text, "unknown; a rejoined")
}

// Reports are less certain with Patroni members, which record no events.
func TestReportWithPatroniMembers(t *testing.T) {
	promoted := func(seconds float64, who string, on wal.Timeline, began float64) events.Event {
		return events.Event{At: at(seconds), Member: "b", Kind: eventlog.Promoted, Other: who, Timeline: on, Began: at(began)}
	}
	becamePrimary := events.Event{At: at(0), Member: "a", Kind: events.BecamePrimary, Epoch: 1, Timeline: 1,
		Last: &events.PreviousLeader{Patroni: true}}
	stops := events.Event{At: at(50), Member: "a", Kind: events.StoppedWrites, Epoch: 1, Reason: eventlog.ReasonCrashed}
	for name, c := range map[string]struct {
		all  []events.Event
		want []string
	}{
		"a leader that returns need not have been the previous one": {[]events.Event{becamePrimary, stops,
			promoted(60, "p", 2, 60), promoted(90, "p", 3, 90)}, []string{"failover  p", "failover a p"}},
		"members report one promotion under two timeline IDs": {[]events.Event{becamePrimary, stops,
			promoted(60, "p", 2, 60), promoted(62, "p", 3, 60),
			{At: at(64), Member: "b", Kind: events.Follows, Other: "p", Timeline: 4}}, []string{"failover a p"}},
		"a Patroni leader may go unobserved": {[]events.Event{becamePrimary, stops}, []string{"vacancy a "}},
		"only one member saw the failed leader": {[]events.Event{becamePrimary, stops, promoted(60, "p", 2, 60),
			{At: at(90), Member: "b", Kind: events.NoLeader, Other: "a", Epoch: 1}},
			[]string{"vacancy p ", "failover a p"}},
	} {
		_, outages := incident.Reconstruct(c.all, at(200))
		var got []string
		for _, o := range outages {
			got = append(got, o.Kind+" "+o.From+" "+o.To)
		}
		require.Equal(t, c.want, got, name)
		require.True(t, outages[0].AtMost, name)
		require.False(t, outages[0].Loss.Certain, name)
	}
}

// A restart of a member that did not record becoming the leader implies that it was the leader before.
func TestReportWithUnrecordedStart(t *testing.T) {
	leaders, outages := incident.Reconstruct([]events.Event{
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Epoch: 1, Timeline: 1},
		{At: at(10), Member: "a", Kind: events.StoppedWrites, Epoch: 1},
		{At: at(20), Member: "c", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 2, Began: at(15)},
		{At: at(30), Since: at(29), Member: "b", Kind: events.BecamePrimary, Epoch: 2, Timeline: 2, Reason: "restarting"},
	}, at(200))
	require.True(t, leaders[0].ApproximateStart)
	require.Len(t, outages, 1)
	require.True(t, outages[0].AtMost)
}

// For a leader without events, the `history` key shows only when the entry was written. Its term may have begun
// earlier.
func TestReportWithLateHistoryEntry(t *testing.T) {
	_, outages := incident.Reconstruct([]events.Event{
		{At: at(0), Member: "a", Kind: events.BecamePrimary, Epoch: 1, Timeline: 1},
		{At: at(21), Member: "a", Kind: events.StoppedWrites, Epoch: 1},
		{At: at(40), Began: at(20), Member: "a", Kind: eventlog.Promoted, Other: "b", Timeline: 2},
	}, at(200))
	require.Equal(t, at(20), outages[len(outages)-1].Ended)
	require.True(t, outages[len(outages)-1].AtMost)
}

// A leader whose agent was stalled can record its promotion after that of its successor.
func TestReportWithStartNoticedAfterSuccessor(t *testing.T) {
	leaders, outages := incident.Reconstruct([]events.Event{
		{At: at(13), Since: at(9), Member: "a", Kind: events.BecamePrimary, Epoch: 1, Timeline: 1},
		{At: at(14), Since: at(13.5), Member: "a", Kind: events.StoppedWrites, Epoch: 1},
		{At: at(12), Member: "b", Kind: events.BecamePrimary, Epoch: 2, Timeline: 2},
	}, at(200))
	require.Equal(t, incident.Leadership{Member: "b", Epoch: 2, Timeline: 2, From: at(12)}, leaders[0])
	require.Len(t, outages, 1)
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
		{At: at(10), Member: "b", Kind: events.BecamePrimary, Epoch: 2, Timeline: 2},
		{At: at(50), Member: "c", Kind: events.Follows, Other: "b", Epoch: 2, Timeline: 3},
		{At: at(100), Member: "b", Kind: events.StoppedWrites, Epoch: 2},
	}, at(200))
	require.Len(t, leaders, 1)
	require.Len(t, outages, 1)
	require.Equal(t, at(100), outages[0].Began)
}
