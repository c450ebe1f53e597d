package agent

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
)

func toLines(t *testing.T, all ...events.Event) (lines events.Lines) {
	for _, e := range all {
		line, err := json.Marshal(e)
		require.NoError(t, err)
		lines = append(append(lines, line...), '\n')
	}
	return lines
}

// A member is asked for the last minute again and again: what it told before stays, in a bounded number, and in a small
// part of the memory.
func TestRecollection(t *testing.T) {
	var all []events.Event
	for n := range 2 * maxCachedEvents {
		all = append(all, incident(n))
	}
	now := all[len(all)-1].At
	future := incident(1 << 20) // its clock was ahead
	r := memberEvents{}.merge(toLines(t, append(all[:maxCachedEvents:maxCachedEvents], future)...), now)
	require.Equal(t, all[maxCachedEvents-1].At.Add(-eventOverlap), r.since)
	require.Equal(t, toLines(t, all[maxCachedEvents-1], future), r.recent)
	require.Less(t, 10*len(r.old), len(r.old.lines()))

	r = r.merge(toLines(t, all[maxCachedEvents-1:]...), now)
	m := eventCache{byMember: map[string]memberEvents{"a": r, "b": {}}}
	require.Equal(t, all[maxCachedEvents:], m.all())
	require.Equal(t, toLines(t, all[len(all)-1]), r.recent)
	require.Equal(t, r, r.merge(r.recent, now))
}

// BenchmarkRecollection is what somebody waits for who is the first to look, of a member that has much to tell.
func BenchmarkRecollection(b *testing.B) {
	var lines events.Lines
	for n := range maxCachedEvents {
		line, _ := json.Marshal(incident(n))
		lines = append(append(lines, line...), '\n')
	}
	for b.Loop() {
		r := memberEvents{}.merge(lines, incident(maxCachedEvents).At)
		if n := len(eventCache{byMember: map[string]memberEvents{"a": r}}.all()); n != maxCachedEvents {
			b.Fatal(n)
		}
	}
}
