package prewarm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/wal"
)

const (
	// maxReplayDelay is how long one statement can delay replay before it is canceled.
	maxReplayDelay     = 500 * time.Millisecond
	replayPollInterval = 2 * time.Millisecond
	// replayStallTimeout is how long replay may stay at one position while loading waits for it.
	replayStallTimeout = 3 * time.Second
	// partialRecordBytes is the received WAL that need not be replayed, because it may end within a record.
	partialRecordBytes = 64 << 10
)

// awaitReplayOfReceivedWAL waits until the WAL that has been received is replayed, or until the deadline. Under load,
// the snapshot of almost every statement conflicts with replay, so statements that followed each other immediately
// would starve it.
func awaitReplayOfReceivedWAL(ctx context.Context, conn *pgconn.PgConn, deadline time.Time) error {
	received, err := queryInt(ctx, conn, "SELECT coalesce(pg_last_wal_receive_lsn() - '0/0', 0)")
	if err != nil {
		return err
	}
	err = awaitReplay(ctx, conn, wal.LSN(max(received-partialRecordBytes, 0)), deadline)
	if errors.Is(err, errReplayBehind) {
		return nil
	}
	return err
}

var errReplayBehind = errors.New("WAL replay did not catch up in time")

// awaitReplay waits until replay has reached goal. It returns errReplayBehind at the deadline, and another error if
// replay stalls or the server is not a standby.
func awaitReplay(ctx context.Context, conn *pgconn.PgConn, goal wal.LSN, deadline time.Time) error {
	var previous wal.LSN
	for advancedAt := time.Now(); ; {
		text, err := pgsql.QueryText(ctx, conn, "SELECT pg_last_wal_replay_lsn() WHERE pg_is_in_recovery()")
		if err != nil {
			return err
		}
		if text == "" {
			return errors.New("the server is not a standby")
		}
		replayed, err := wal.ParseLSN(text)
		switch {
		case err != nil || replayed >= goal:
			return err
		case time.Now().After(deadline):
			return errReplayBehind
		case replayed != previous:
			previous, advancedAt = replayed, time.Now()
		case time.Since(advancedAt) > replayStallTimeout:
			return fmt.Errorf("WAL replay is paused, delayed or blocked at %v", replayed)
		}
		if err := osproc.Sleep(ctx, replayPollInterval); err != nil {
			return err
		}
	}
}

// cancelIfReplayWaits keeps a long statement from delaying WAL replay: listing the buffers takes seconds on a large
// server and cannot be divided. Every maxReplayDelay until ctx ends, it calls cancel if replay is waiting for a
// snapshot.
func (w *Warmer) cancelIfReplayWaits(ctx context.Context, cancel context.CancelCauseFunc) {
	if osproc.Sleep(ctx, maxReplayDelay) != nil {
		return
	}
	const sql = `SELECT count(*) FROM pg_stat_activity
		WHERE backend_type = 'startup' AND wait_event = 'RecoveryConflictSnapshot'`
	conn, err := w.connect(ctx, w.database)
	defer pgsql.Close(conn)
	for err == nil {
		var waiting int64
		if waiting, err = queryInt(ctx, conn, sql); waiting > 0 {
			err = errors.New("a prewarming statement was canceled because WAL replay was waiting")
		} else if err == nil {
			err = osproc.Sleep(ctx, maxReplayDelay)
		}
	}
	cancel(err)
}
