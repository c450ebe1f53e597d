package feature

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// Prewarmer loads the pages that are in the primary's shared buffers into those of a standby. Its methods are safe for
// concurrent use, also with the other methods of the Controller, and return promptly when their context ends.
type Prewarmer interface {
	// HotPages lists the pages in the shared buffers of a running primary, in a format of at most MaxHotPagesSize bytes
	// that only LoadPages reads. The list is empty if there are too few pages to be worth loading.
	//
	// Standbys can load the list until ctx ends. The caller must end ctx, which releases what HotPages holds for them.
	HotPages(ctx context.Context) ([]byte, error)

	// LoadPages loads the primary's hot pages on a standby, the most used ones first, and then counts how many of them
	// are in its shared buffers. Pages that do not fit, in space or in time, are not an error. WAL replay has priority.
	// The list comes from the network and may be malformed.
	LoadPages(ctx context.Context, hotPages []byte, options LoadOptions) (postgres.Warmth, error)

	// CleanUpPrewarm removes the database objects that HotPages created and that a crash of the primary has left
	// behind. The node calls it on each new or restarted primary.
	CleanUpPrewarm(ctx context.Context) error
}

// MaxHotPagesSize is the maximum size, in bytes, of the result of Prewarmer.HotPages.
const MaxHotPagesSize = 16 << 20

// LoadOptions limits Prewarmer.LoadPages.
type LoadOptions struct {
	// Duration is how long pages may be loaded. Counting them afterwards takes additional time.
	Duration time.Duration
	// Throttled leaves most of the standby's CPU time and disk bandwidth to other work.
	Throttled bool
}
