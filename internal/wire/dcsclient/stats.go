package dcsclient

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Call is a kind of call to a Store or Session. The values are usable as metric labels.
type Call string

// The calls that a Client counts. Limits and Store.Close are local and not counted.
const (
	CallRead         Call = "read"
	CallCommit       Call = "commit"
	CallWatch        Call = "watch"
	CallOpenSession  Call = "open_session"
	CallRenew        Call = "renew"
	CallCloseSession Call = "close_session"
)

// Outcome is the result of a call. The values are usable as metric labels.
type Outcome string

// The outcomes of a call.
const (
	OutcomeDone        Outcome = "done"
	OutcomeConflict    Outcome = "conflict"     // ErrConflict
	OutcomeSessionLost Outcome = "session_lost" // ErrSessionLost
	OutcomeUnknown     Outcome = "unknown"      // ErrUnknown
	OutcomeFailed      Outcome = "failed"       // any other error
)

// Stats holds a Client's counters since its creation.
type Stats struct {
	// Calls has an entry for every Call, including those with a count of zero.
	Calls map[Call]CallStats
}

// CallStats holds the counters of one kind of call.
type CallStats struct {
	// Outcomes has an entry for every Outcome, including those with a count of zero.
	Outcomes map[Outcome]uint64

	// Abandoned counts the calls that did not return after their context was done. They also appear in Outcomes, as
	// unknown or failed. A nonzero value indicates a bug in the backend.
	Abandoned uint64

	// Latency is the duration of the calls, regardless of outcome. It excludes calls that were rejected before they
	// reached the backend.
	Latency Latency
}

// Latency is a histogram of call durations.
type Latency struct {
	// Bounds are the inclusive upper bounds of the buckets, ascending; the last bucket has none.
	Bounds []time.Duration
	// Counts has one more entry than Bounds; each call is counted in one bucket only.
	Counts []uint64
	// Sum is the total duration of all calls.
	Sum time.Duration
}

const (
	latencyBuckets   = 15                     // bounds double from firstBucketBound: 250 µs to 4.1 s
	firstBucketBound = 250 * time.Microsecond // a DCS in the same rack responds in about 1 ms
)

// counters accumulates a Client's Stats.
type counters struct {
	mu    sync.Mutex
	stats Stats
}

func newCounters() *counters {
	bounds := make([]time.Duration, latencyBuckets)
	for i := range bounds {
		bounds[i] = firstBucketBound << i
	}
	s := Stats{Calls: make(map[Call]CallStats)}
	for _, call := range []Call{CallRead, CallCommit, CallWatch, CallOpenSession, CallRenew, CallCloseSession} {
		s.Calls[call] = CallStats{
			Outcomes: map[Outcome]uint64{OutcomeDone: 0, OutcomeConflict: 0, OutcomeSessionLost: 0, OutcomeUnknown: 0,
				OutcomeFailed: 0},
			Latency: Latency{Bounds: bounds, Counts: make([]uint64, latencyBuckets+1)},
		}
	}
	return &counters{stats: s}
}

func outcomeOf(err error) Outcome {
	switch {
	case err == nil:
		return OutcomeDone
	case errors.Is(err, dcs.ErrUnknown): // checked first: it takes precedence over other wrapped errors
		return OutcomeUnknown
	case errors.Is(err, dcs.ErrConflict):
		return OutcomeConflict
	case errors.Is(err, dcs.ErrSessionLost):
		return OutcomeSessionLost
	default:
		return OutcomeFailed
	}
}

// countRejectedLocally counts a call that never reached the backend.
func (c *counters) countRejectedLocally(call Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stats.Calls[call].Outcomes[OutcomeFailed]++
}

// countFinished records the outcome and duration of a call.
func (c *counters) countFinished(call Call, err error, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.stats.Calls[call]
	s.Outcomes[outcomeOf(err)]++
	if errors.Is(err, errAbandoned) {
		s.Abandoned++
	}
	took = max(took, 0)
	s.Latency.Sum += took
	i, _ := slices.BinarySearch(s.Latency.Bounds, took)
	s.Latency.Counts[i]++
	c.stats.Calls[call] = s
}

// snapshot returns a deep copy of the counters.
func (c *counters) snapshot() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := maps.Clone(c.stats.Calls)
	for call, s := range all {
		s.Outcomes = maps.Clone(s.Outcomes)
		s.Latency.Bounds, s.Latency.Counts = slices.Clone(s.Latency.Bounds), slices.Clone(s.Latency.Counts)
		all[call] = s
	}
	return Stats{Calls: all}
}
