package postgres

import "github.com/pgregent/pgregent/postgres/wal"

// Verification is the result of verifying a server's relation files. It says nothing about those of its peers.
type Verification struct {
	// Bytes is the amount of local data that was read.
	Bytes int64 `json:"bytes"`
	// Horizon is the redo position of the last checkpoint or restartpoint before the verification. Only changes up to
	// it must be in the local files, so only those were compared with the peers.
	Horizon wal.LSN `json:"horizon"`
	// Checksums reports whether the pages have checksums.
	Checksums bool `json:"checksums"`
	// Damage describes the first few damaged relations.
	Damage []string `json:"damage,omitempty"`
	// Incomplete says why some or all of the data was not verified. It is empty if nothing was left out.
	Incomplete string `json:"incomplete,omitempty"`
}
