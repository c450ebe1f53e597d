package probe

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// unverifiedChecksumFailure returns when the server last read a damaged page, or zero if all files have been verified
// since. counted is the time in pg_stat_database, which misses some of the pages that a base backup reads.
func (m *monitor) unverifiedChecksumFailure(ctx context.Context, counted time.Time) time.Time {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // A hung log disk must leave time for the rest of the sample.
	defer cancel()
	failedAt, _ := fsutil.RunOrAbandon(ctx, m.ServerLog.ChecksumFailedAt)
	if counted.After(failedAt) {
		failedAt = counted
	}
	if !failedAt.After(m.VerifiedAt()) {
		return time.Time{}
	}
	return failedAt
}
