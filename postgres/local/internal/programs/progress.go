package programs

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// A copy must have run for minSampleTime and advanced by minSamplePercent before its end is estimated.
const (
	minSampleTime    = 2 * time.Second
	minSamplePercent = 1
)

// NewProgressParser parses the progress lines of pg_basebackup and pg_rewind, which begin with "12345/67890 kB". It
// estimates the end from the rate since the first line, which follows the checkpoint or the scan of the WAL.
func NewProgressParser(progress func(postgres.Progress)) func(string) {
	var firstAt time.Time
	var firstDone uint64
	return func(line string) {
		var done, total uint64
		if _, err := fmt.Sscanf(line, "%d/%d kB", &done, &total); err != nil {
			return
		}
		p, now := postgres.Progress{DoneBytes: done << 10, TotalBytes: total << 10}, time.Now()
		if firstAt.IsZero() {
			firstAt, firstDone = now, done
		}
		advanced := firstDone < done && 100*(done-firstDone) >= minSamplePercent*total
		if advanced && done <= total && now.Sub(firstAt) >= minSampleTime {
			remaining := float64(now.Sub(firstAt)) * float64(total-done) / float64(done-firstDone)
			p.EstimatedEnd = now.Add(time.Duration(remaining))
		}
		progress(p)
	}
}

// StartProgressStep reports that a step has started, and returns the function that reports its progress. step supplies Method
// and Failed. progress may be nil, but the result never is.
func StartProgressStep(step postgres.Progress, progress func(postgres.Progress)) func(postgres.Progress) {
	if progress == nil {
		return func(postgres.Progress) {}
	}
	progress(step)
	return func(p postgres.Progress) {
		p.Method, p.Failed = step.Method, step.Failed
		progress(p)
	}
}
