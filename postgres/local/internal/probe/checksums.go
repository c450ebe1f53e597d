package probe

import (
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// ChecksumHistory is what the agent knows about damaged pages. A zero time means never.
type ChecksumHistory struct {
	LoggedAt   time.Time // when the server log last mentioned one
	VerifiedAt time.Time // when all files were last verified
}

// reportChecksumFailures reports a damaged page that the server has read. A later verification of all files supersedes that.
func reportChecksumFailures(c catalogFacts, history ChecksumHistory) postgres.ProbeResult {
	failedAt := c.ChecksumFailedAt
	if history.LoggedAt.After(failedAt) {
		failedAt = history.LoggedAt
	}
	if !failedAt.After(history.VerifiedAt) {
		return newResult(postgres.ProbeChecksums, "", nil, "")
	}
	return failedResult(postgres.ProbeChecksums, "",
		"PostgreSQL read a page with a wrong checksum at "+failedAt.UTC().Format(time.RFC3339),
		"run `pgregent check --deep`, which finds the damage")
}
