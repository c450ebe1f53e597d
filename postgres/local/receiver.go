package local

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// StopReceiving implements postgres.SyncReplicator.
//
// The startup process launches WAL receivers according to its own copy of the settings. The postmaster signals it about
// a reload before accepting another connection, and it confirms a replay pause only after it has reloaded. After that
// confirmation it requests no receiver for the old upstream, although one requested just before may still appear.
func (s *Server) StopReceiving(ctx context.Context) (err error) {
	defer fsutil.WrapError(&err, "stop the WAL receiver")
	conn, err := s.reloadAndConnect(ctx)
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	to, err := pgsql.QueryText(ctx, conn, "SHOW primary_conninfo")
	if err != nil {
		return err
	}
	if to != "" {
		return errors.New("primary_conninfo is still set")
	}
	if s.loadedSyncNames, err = pgsql.QueryText(ctx, conn, "SHOW synchronous_standby_names"); err != nil {
		return err
	}
	defer s.startUnblockingReplay(ctx)()
	defer s.archiver.StartInterruptingRestores(ctx)()
	if _, err := pgsql.QueryText(ctx, conn, pauseAndResumeSQL); err != nil {
		return fmt.Errorf("confirm that the startup process has reloaded its settings: %w", err)
	}
	for idlePolls := 0; idlePolls < 2; idlePolls++ {
		pids, err := pgsql.QueryText(ctx, conn, receiverPIDsSQL)
		if err == nil && pids != "" {
			idlePolls = -1
			s.terminateReceivers(strings.Fields(pids))
		}
		if err == nil && idlePolls < 1 {
			err = osproc.Sleep(ctx, 10*time.Millisecond)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// pauseAndResumeSQL pauses replay, waits for the startup process to confirm, and resumes. It is a single statement with an
// exception handler, so that replay is never left paused if the agent is killed or the statement is cancelled.
//
// A startup process that waits for recovery_min_apply_delay confirms no pause, but reloads before it leaves that wait. One
// that an operator has paused stays paused. It starts no receiver in that state, and reloads once per second.
const pauseAndResumeSQL = `DO $$ DECLARE
	confirmed boolean;
	by_operator boolean := pg_get_wal_replay_pause_state() <> 'not paused';
BEGIN
	IF pg_get_wal_replay_pause_state() = 'paused' THEN
		PERFORM pg_sleep(1.1);
		IF pg_get_wal_replay_pause_state() <> 'paused' THEN
			RAISE EXCEPTION 'WAL replay was resumed meanwhile';
		END IF;
		RETURN;
	END IF;
	BEGIN
		PERFORM pg_wal_replay_pause();
		FOR i IN 1..1000 LOOP
			confirmed := pg_get_wal_replay_pause_state() = 'paused';
			IF NOT confirmed AND i % 20 = 0 THEN
				PERFORM pg_stat_clear_snapshot();
				confirmed := EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'RecoveryApplyDelay');
			END IF;
			EXIT WHEN confirmed;
			PERFORM pg_sleep(0.001);
		END LOOP;
		IF NOT confirmed THEN
			RAISE EXCEPTION 'the startup process is still replaying a single WAL record';
		END IF;
		PERFORM pg_wal_replay_resume() WHERE NOT by_operator;
	EXCEPTION WHEN query_canceled OR OTHERS THEN
		PERFORM pg_wal_replay_resume() WHERE NOT by_operator;
		RAISE;
	END;
END $$`

const receiverPIDsSQL = `SELECT string_agg(pid::text, ' ') FROM pg_stat_activity WHERE backend_type = 'walreceiver'`

// terminateReceivers terminates the WAL receivers. The startup process would do so only after replaying all received WAL.
// pids are those that PostgreSQL reports, which are not the agent's if it runs in a PID namespace.
// See test/upstream/receiver-outlives-its-settings.sh.
func (s *Server) terminateReceivers(pids []string) {
	for _, c := range s.dir.ServerProcesses() {
		if slices.Contains(pids, strconv.Itoa(c.InnerPID)) {
			c.Terminate()
		}
	}
}
