package journal

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

func toLines(t *testing.T, all ...events.Event) (lines eventlog.Lines) {
	for _, e := range all {
		line, err := json.Marshal(e)
		require.NoError(t, err)
		lines = append(append(lines, line...), '\n')
	}
	return lines
}

// The last minute of events is fetched repeatedly. Older events stay cached, bounded in number and compressed.
func TestMemberEventsMerge(t *testing.T) {
	var all []events.Event
	for n := range 2 * maxCachedEvents {
		all = append(all, incident(n))
	}
	now := all[len(all)-1].At
	future := incident(1 << 20) // The member's clock was ahead.
	r := memberEvents{}.merge(toLines(t, append(all[:maxCachedEvents:maxCachedEvents], future)...), now)
	require.Equal(t, all[maxCachedEvents-1].At.Add(-maxEventDisorder), r.recentSince)
	require.Equal(t, toLines(t, all[maxCachedEvents-1], future), r.recentLines)
	require.Less(t, 10*len(r.olderCompressed), len(r.olderCompressed.decompress()))

	r = r.merge(toLines(t, all[maxCachedEvents-1:]...), now)
	m := Cache{byMember: map[string]memberEvents{"a": r, "b": {}}}
	require.Equal(t, all[maxCachedEvents:], m.AllEvents())
	require.Equal(t, toLines(t, all[len(all)-1]), r.recentLines)
	require.Equal(t, r, r.merge(r.recentLines, now))
}

// BenchmarkMemberEventsMerge measures the first overview's cost for a member with many events.
func BenchmarkMemberEventsMerge(b *testing.B) {
	var lines eventlog.Lines
	for n := range maxCachedEvents {
		line, _ := json.Marshal(incident(n))
		lines = append(append(lines, line...), '\n')
	}
	for b.Loop() {
		r := memberEvents{}.merge(lines, incident(maxCachedEvents).At)
		if n := len(Cache{byMember: map[string]memberEvents{"a": r}}.AllEvents()); n != maxCachedEvents {
			b.Fatal(n)
		}
	}
}
