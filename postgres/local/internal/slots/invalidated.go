package slots

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// WALStatusSQL is the wal_status of the row s of pg_replication_slots, corrected for an invalidated slot that is in use.
// PostgreSQL 17 lets a standby stream through such a slot, and calls it unreserved. It retains no WAL, and in
// synchronized_standby_slots it blocks logical consumers forever.
// See test/upstream/invalidated-slot-looks-unreserved.sh.
const WALStatusSQL = `CASE WHEN wal_status = 'unreserved' AND to_jsonb(s)->>'invalidation_reason' IS NOT NULL
	THEN 'lost' ELSE wal_status END`

const (
	// releaseTimeout keeps a WAL sender that hangs from delaying the other slots.
	releaseTimeout = time.Second
	// releasePollInterval is short because the standby may reconnect immediately.
	releasePollInterval = 2 * time.Millisecond
)

// terminateSenderAndDropSlot terminates the WAL sender that uses a slot, and drops the slot. It is for a logical slot
// that is being blocked, and for an invalidated physical slot, which retains nothing. For the standby this is like any other
// broken connection: commits that need it wait.
func terminateSenderAndDropSlot(ctx context.Context, conn *pgconn.PgConn, name string) (gone bool, err error) {
	const terminateSQL = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1"
	for began := time.Now(); time.Since(began) < releaseTimeout; time.Sleep(releasePollInterval) {
		if _, err := pgsql.QueryText(ctx, conn, terminateSQL, name); err != nil {
			return false, err
		}
		if gone, err := dropSlotIfInactive(ctx, conn, name); gone || err != nil {
			return gone, err
		}
	}
	return false, fmt.Errorf("the slot's WAL sender did not exit within %v", releaseTimeout)
}

// isInvalidatedPhysical reports whether the slot is a permanent physical slot that PostgreSQL has invalidated.
func (r *slotRow) isInvalidatedPhysical() bool {
	permanentPhysical := r.Type == "physical" && !r.Temporary
	return permanentPhysical && r.WALStatus == "lost"
}
