package onewriter

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// span is the interval in which a term acknowledged writes.
type span struct {
	term        term
	first, last time.Time
	acks        int
	exempt      time.Time // last acknowledgement covered by the in-flight exception, if any
}

// verdict is the analysis of one run's acknowledgements.
type verdict struct {
	overlap time.Duration // of terms on different nodes; must be 0
	exempt  time.Duration // overlap covered by the in-flight exception
	spans   []span        // ordered by first acknowledgement
	outage  time.Duration // longest write outage after the fault
}

// checkSingleWriter checks invariant I1: of two terms on different nodes, all acknowledgements of the earlier one
// precede the first of the later one. inFlight, if not nil, selects the acknowledgements that the in-flight exception
// covers.
func checkSingleWriter(acks []ack, fault time.Time, inFlight func(ack) bool) verdict {
	var v verdict
	at := map[term]int{}
	previous := fault
	for _, a := range acks { // in chronological order
		i, known := at[a.term]
		if !known {
			i = len(v.spans)
			at[a.term] = i
			v.spans = append(v.spans, span{term: a.term, first: a.at, last: a.at})
		}
		s := &v.spans[i]
		s.acks++
		if inFlight != nil && inFlight(a) {
			s.exempt = a.at
		} else {
			s.last = a.at
		}
		if a.at.After(fault) {
			v.outage = max(v.outage, a.at.Sub(previous))
			previous = a.at
		}
	}
	for i, earlier := range v.spans {
		for _, later := range v.spans[i+1:] {
			if earlier.term.node != later.term.node {
				v.overlap = max(v.overlap, earlier.last.Sub(later.first))
				if !earlier.exempt.IsZero() {
					v.exempt = max(v.exempt, earlier.exempt.Sub(later.first))
				}
			}
		}
	}
	return v
}

// TestJudge checks that judge detects overlaps. Otherwise every run would pass.
func TestJudge(t *testing.T) {
	zero := time.Now()
	a, b := term{new(rig.Node), "1"}, term{new(rig.Node), "1"}
	again := term{a.node, "2"}
	list := func(acks ...ack) []ack {
		slices.SortFunc(acks, func(x, y ack) int { return cmp.Compare(x.at.UnixNano(), y.at.UnixNano()) })
		return acks
	}
	at := func(t term, ms int) ack {
		when := zero.Add(time.Duration(ms) * time.Millisecond)
		return ack{sent: when.Add(-time.Millisecond), at: when, term: t}
	}
	v := checkSingleWriter(list(at(a, 1), at(a, 2), at(b, 10), at(b, 11)), zero, nil)
	require.Zero(t, v.overlap)
	require.Equal(t, 8*time.Millisecond, v.outage)
	require.Len(t, v.spans, 2)

	v = checkSingleWriter(list(at(a, 1), at(b, 10), at(a, 13), at(b, 20)), zero, nil)
	require.Equal(t, 3*time.Millisecond, v.overlap)

	v = checkSingleWriter(list(at(a, 1), at(again, 5), at(a, 6), at(b, 10)), zero, nil)
	require.Zero(t, v.overlap, "terms of the same node do not overlap")

	v = checkSingleWriter(list(at(a, 1), at(b, 10), at(again, 13), at(b, 20)), zero, nil)
	require.Equal(t, 7*time.Millisecond, v.overlap, "a manually started server accepts writes again")

	late := at(a, 13)
	late.sent = zero
	v = checkSingleWriter(list(at(a, 1), at(b, 10), late), zero, func(x ack) bool { return x == late })
	require.Zero(t, v.overlap)
	require.Equal(t, 3*time.Millisecond, v.exempt)
}
