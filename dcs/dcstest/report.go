package dcstest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// Report summarizes a run of the suite.
type Report struct {
	// Limits are the limits that the store reported, which the cases verify.
	Limits dcs.Limits
	// Cases is the number of cases that ran.
	Cases int
	// NotRun lists the cases that could not run, keyed by the first missing hook, or by "NewProxyHarness" if they need
	// its proxies. It excludes cases that do not apply because of Harness.SingleServer or Harness.NoNetwork.
	NotRun map[string][]string
	// Measured holds the maximum of each measured duration, in real time unless Harness.Advance is set.
	Measured map[string]time.Duration
}

// report is a Report that is safe for concurrent use.
type report struct {
	mu sync.Mutex
	Report
}

func newReport() *report {
	return &report{Report: Report{Measured: make(map[string]time.Duration), NotRun: make(map[string][]string)}}
}

func (r *report) setLimits(l dcs.Limits) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Limits = l
}

// recordDuration records a duration, keeping the maximum.
func (r *report) recordDuration(what string, d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Measured[what] = max(r.Measured[what], d)
}

// String formats the report in a few lines.
func (r Report) String() string {
	var b strings.Builder
	l := r.Limits
	fmt.Fprintf(&b, "%d cases ran\n", r.Cases)
	fmt.Fprintf(&b, "  guarantees: sessions of %v or more, expired at most %v late; ", l.MinTTL, l.MaxExpiryDelay)
	fmt.Fprintf(&b, "values of %s bytes, transactions of %s conditions and operations\n", formatLimit(l.MaxValue),
		formatLimit(l.MaxOps))
	for _, what := range slices.Sorted(maps.Keys(r.Measured)) {
		fmt.Fprintf(&b, "  %s: %v\n", what, r.Measured[what].Round(time.Millisecond))
	}
	for _, hook := range slices.Sorted(maps.Keys(r.NotRun)) {
		fmt.Fprintf(&b, "  not run, the harness has no %s: %s\n", hook, strings.Join(r.NotRun[hook], ", "))
	}
	return b.String()
}

func formatLimit(n int) string {
	if n == 0 {
		return "unknown"
	}
	return fmt.Sprint(n)
}
