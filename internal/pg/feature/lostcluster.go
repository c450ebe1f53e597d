package feature

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

// LostClusterRestorer creates the first member of a cluster of which only the repository is left.
type LostClusterRestorer interface {
	// CheckLostCluster checks that the backup fits on the file system of the data directory, and that the directories of its
	// tablespaces are usable. It changes nothing.
	CheckLostCluster(ctx context.Context, l LostCluster) error

	// RestoreLostCluster restores a cluster into the empty data directory, and writes nothing to the repository. It leaves a
	// cleanly shut down primary with the original system identifier, whose WAL since the fork waits to be archived. The accounts
	// have the passwords of local.Config, and all subscriptions are disabled. Tablespaces keep their original locations.
	//
	// progress may be nil. After an error, the data directory is empty again. After a crash, the caller must empty it.
	RestoreLostCluster(ctx context.Context, l LostCluster, progress func(postgres.Progress)) (RestoredCluster, error)
}

// LostCluster says how to restore a cluster of which only the repository is left.
type LostCluster struct {
	// Method is the built-in method pgbackrest, with the settings stanza and config.
	Method postgres.Method
	// Repository supplies the archived WAL.
	Repository backup.Repository
	Recovery   backup.Recovery
	// Timeline is the timeline on which the restored cluster continues. It must be later than that of Recovery.Branch.
	Timeline wal.Timeline
	// PromotionID goes into the history file of Timeline; see [wal.PromotionCommentLine].
	PromotionID string
}

// RestoredCluster is the result of [LostClusterRestorer.RestoreLostCluster].
type RestoredCluster struct {
	// Fork is where the recovery has ended and the new timeline begins.
	Fork wal.Position
	// LastCommitAt is the time of the last replayed commit. It is zero if there was none since the start of the backup.
	LastCommitAt time.Time
	// DisabledSubscriptions are the names of the subscriptions that were enabled.
	DisabledSubscriptions []string
	// Warning is [backup.Recovery.Warning], with what the recovery has added to it.
	Warning string
}
