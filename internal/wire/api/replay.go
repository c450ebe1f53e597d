package api

import (
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// CandidateReplayTimeout is how long a switchover waits for its candidate's replay to catch up. Writes continue meanwhile.
const CandidateReplayTimeout = 5 * time.Second

// HasReplayCaughtUp reports whether replay has reached a receive position, as far as it can. An idle primary can flush
// and send the first pages of a record long before the rest.
func HasReplayCaughtUp(replayed, received wal.LSN) bool {
	const maxPartialRecord = 32 << 10
	return replayed >= received || !received.IsRecordEnd() && received-replayed <= maxPartialRecord
}
