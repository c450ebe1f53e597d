package wal

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

// step is one element of WAL in the naive model: the start of a timeline, or one byte on it.
type step struct {
	tl   Timeline
	lsn  LSN
	byte bool
}

// horizon is the last byte that the model writes on the current timeline.
const horizon = 6

// steps expands a history into its steps.
func steps(h History) []step {
	var out []step
	at := LSN(0)
	for _, s := range append(append([]Switch(nil), h.Switches...), Switch{Timeline: h.Tip, LSN: horizon}) {
		out = append(out, step{tl: s.Timeline, lsn: at})
		for ; at < s.LSN; at++ {
			out = append(out, step{tl: s.Timeline, lsn: at + 1, byte: true})
		}
	}
	return out
}

// histories returns all histories that start at timeline 1, have timelines up to 4, and switch at nondecreasing LSNs
// from 1 to 4.
func histories() []History {
	all := []History{{Tip: 1}}
	for i := 0; i < len(all); i++ {
		h := all[i]
		from := LSN(1)
		if k := len(h.Switches); k > 0 {
			from = h.Switches[k-1].LSN
		}
		for tl := h.Tip + 1; tl <= 4; tl++ {
			for at := from; at <= 4; at++ {
				next := History{Tip: tl, Switches: append(append([]Switch(nil), h.Switches...),
					Switch{Timeline: h.Tip, LSN: at})}
				all = append(all, next)
			}
		}
	}
	return all
}

// ends returns the positions at which WAL on h can end, including the start of each timeline.
func ends(h History) []Position {
	var out []Position
	for _, m := range steps(h) {
		out = append(out, Position{m.tl, m.lsn})
	}
	return out
}

func modelContains(h History, p Position) bool {
	begin, on := LSN(0), false
	for _, m := range steps(h) {
		if m.tl != p.Timeline {
			continue
		}
		if !m.byte {
			begin, on = m.lsn, true
		}
		if m.lsn == p.LSN {
			return true
		}
	}
	return on && p.LSN < begin // a byte written before a timeline began is part of its history
}

// modelFork compares both histories step by step.
func modelFork(local, remote History, end Position) (at Position, ok bool) {
	other := steps(remote)
	for i, m := range steps(local) {
		if i >= len(other) || other[i] != m {
			break
		}
		at, ok = Position{m.tl, m.lsn}, true
		if at == end {
			break
		}
	}
	return at, ok
}

func TestContainsAgainstModel(t *testing.T) {
	for _, h := range histories() {
		for tl := Timeline(0); tl <= 5; tl++ {
			for at := LSN(1); at <= horizon; at++ {
				p := Position{tl, at}
				require.Equal(t, modelContains(h, p), h.Contains(p), "%v on timeline %d after\n%v", p, h.Tip, h)
			}
		}
	}
}

// TestForkAgainstModel compares every pair of small histories, at every place where the first one's WAL can end.
func TestForkAgainstModel(t *testing.T) {
	all := histories()
	pairs := 0
	for _, local := range all {
		for _, remote := range all {
			for _, end := range ends(local) {
				want, wantOK := modelFork(local, remote, end)
				got, ok := local.ForkPoint(remote, end)
				if wantOK != ok || want != got {
					t.Fatalf("fork of timeline %d ending at %v from timeline %d: %v %v, the model says %v %v\nmine:\n%vtheirs:\n%v",
						local.Tip, end, remote.Tip, got, ok, want, wantOK, local, remote)
				}
				pairs++
			}
		}
	}
	require.Greater(t, pairs, 10_000, "the model has shrunk")
}

func TestForkOfTruncatedHistories(t *testing.T) {
	full := History{Tip: 3, Switches: []Switch{{1, 100, "", ""}, {2, 200, "", ""}}}
	cut := History{Tip: 2} // its history file is gone
	got, ok := cut.ForkPoint(full, Position{2, 250})
	require.True(t, ok)
	require.Equal(t, Position{2, 200}, got)

	_, ok = full.ForkPoint(cut, Position{3, 250})
	require.False(t, ok, "what came before timeline 2 is not known to be the same")
	for _, end := range []Position{{4, 10}, {1, 101}, {}} {
		_, ok = full.ForkPoint(full, end)
		require.False(t, ok, "%v is not on the history itself", end)
	}
	_, ok = full.ForkPoint(History{}, Position{3, 250})
	require.False(t, ok)
	_, ok = History{}.ForkPoint(full, Position{})
	require.False(t, ok)
}

// TestHistoryRoundTrip formats and parses random histories, with comments and blank lines as in real files.
func TestHistoryRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		h := History{}
		tl, at := Timeline(0), LSN(0)
		for range r.IntN(6) {
			tl, at = tl+1+Timeline(r.IntN(3)), at+LSN(r.Uint64N(1<<40))
			h.Switches = append(h.Switches, Switch{tl, at, fmt.Sprintf("before transaction %d", r.IntN(1000)), ""})
		}
		h.Tip = tl + 1
		if len(h.Switches) > 0 {
			h.Restored = h.Tip
		}
		text := h.String()
		got, err := ParseHistory(h.Tip, []byte("# comment\n\n"+text+"\r\n"))
		require.NoError(t, err)
		require.Equal(t, h, got)
	}
}
