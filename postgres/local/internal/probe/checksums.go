package probe

import (
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// checkChecksums reports a damaged page that the server has counted. A later verification of all files supersedes that.
func checkChecksums(c catalog, verifiedAt time.Time) postgres.ProbeResult {
	if !c.ChecksumFailedAt.After(verifiedAt) {
		return newResult(postgres.ProbeChecksums, "", nil, "")
	}
	return failure(postgres.ProbeChecksums, "",
		"PostgreSQL read a page with a wrong checksum at "+c.ChecksumFailedAt.UTC().Format(time.RFC3339),
		"run `pgregent check --deep`, which finds the damage")
}
