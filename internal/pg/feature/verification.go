package feature

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// VerifyOptions configures a verification of a running server's relation files.
type VerifyOptions struct {
	// Peers lists the servers whose pages are evidence of what this server must have. It is the primary for a standby,
	// and the standbys for the primary.
	Peers []postgres.Source
	// MaxRate limits the bytes per second that are read from this server, and from each peer. 0 means no limit.
	MaxRate int64
	// CheckpointOnly requests a checkpoint or restartpoint instead of a verification. Do that on the primary and then on
	// the standbys, so that the next verification covers all changes until now.
	CheckpointOnly bool
	// Scheduled marks a periodic verification, whose result no operator is waiting for. If two in a row are incomplete, the
	// server's status therefore reports the problem verification_incomplete.
	Scheduled bool
}

// Verifier verifies a server's relation files. Its methods are safe for concurrent use.
type Verifier interface {
	// Verify reads the relation files of the running server and compares them with those of its peers, to which it connects
	// as the rewind user. Observe reports damage as problemcode.DataDamaged, also after a restart, until Clone replaces the data
	// or a complete verification finds none. Verifications run one at a time.
	Verify(ctx context.Context, options VerifyOptions) postgres.Verification
	// VerifiedAt returns when Verify last reached a verdict on the present data, or the zero time.
	VerifiedAt() time.Time
}
