package local

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/remote"
	"github.com/pgregent/pgregent/postgres/wal"
)

// fastFailover implements feature.FastFailover.
type fastFailover struct {
	*remote.Inspector
	s *Server
}

func (f fastFailover) StageSyncStandbys(names string) error {
	_, err := f.s.writeSyncStandbys(names)
	return err
}

// writeSyncStandbys writes the file with synchronous_standby_names. isLoaded reports that it is unchanged, and that the last
// call of StopReceiving found the value in effect.
func (s *Server) writeSyncStandbys(names string) (isLoaded bool, err error) {
	wasLoaded := names != "" && names == s.loadedSyncNames
	s.loadedSyncNames = ""
	content := pgconf.GeneratedHeader
	if names != "" {
		content += "synchronous_standby_names = '" + pgconf.Escape(names) + "'\n"
	}
	changed, err := atomicfile.WriteIfChanged(s.dir.ResolveConfigPath(s.dir.SyncStandbysFileName()), []byte(content), s.dir.FileMode())
	return wasLoaded && !changed, err
}

// SetSyncStandbys implements postgres.SyncReplicator.
//
// A new value takes effect in three independent places (syncrep.c in the PostgreSQL source). The postmaster reads it
// and signals its children. The checkpointer sets the flag that makes commits wait at all. Each WAL sender reloads it
// before processing its standby's next reply. So an acknowledgment of WAL that was written after all processes were
// signaled is evaluated under the new value.
func (s *Server) SetSyncStandbys(ctx context.Context, names string) (_ wal.LSN, err error) {
	defer fsutil.WrapError(&err, "set synchronous_standby_names")
	// On a standby, the rest of this function only waits for a reload. If the server has restarted, it has read the same file.
	if isLoaded, err := s.writeSyncStandbys(names); err != nil || isLoaded && !s.dir.IsRunningAsPrimary() {
		return 0, err
	}
	pid, err := s.dir.PostmasterPID()
	if errors.Is(err, postgres.ErrNotRunning) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	conn, err := s.reloadAndConnect(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { pgsql.Close(conn) }()
	if in, err := pgsql.QueryText(ctx, conn, "SELECT pg_is_in_recovery()"); err != nil || in != "f" {
		return 0, err
	}
	if now, err := pgsql.QueryText(ctx, conn, "SHOW synchronous_standby_names"); err != nil || names != "" && now != names {
		if err != nil {
			return 0, err
		}
		s.log.Warn("resetting synchronous_standby_names that was set with ALTER SYSTEM",
			"synchronous_standby_names", now)
		if _, err := pgsql.QueryText(ctx, conn, "ALTER SYSTEM RESET synchronous_standby_names"); err != nil {
			return 0, err
		}
		pgsql.Close(conn)
		if conn, err = s.reloadAndConnect(ctx); err != nil {
			return 0, err
		}
	}
	if names == "" {
		s.syncVerifiedPID = 0
	} else if s.syncVerifiedPID != pid {
		if err := s.verifyCommitsWaitForStandby(ctx, conn); err != nil {
			return 0, err
		}
		s.syncVerifiedPID = pid
	}
	text, err := pgsql.QueryText(ctx, conn, emitMessageSQL) // flushed locally, without waiting for standbys
	if err != nil {
		return 0, err
	}
	return wal.ParseLSN(text)
}

// emitMessageSQL commits an empty logical message and returns its end LSN.
const emitMessageSQL = "SELECT pg_logical_emit_message(true, 'pgregent', '')"

// reloadAndConnect reloads the server and returns a session that started after the reload. The postmaster reads the files
// and signals its children before it accepts another connection.
func (s *Server) reloadAndConnect(ctx context.Context) (*pgconn.PgConn, error) {
	signaledAt := time.Now()
	if err := s.Reload(ctx); err != nil {
		return nil, err
	}
	for {
		conn, err := s.client.ConnectLocal(ctx, nil)
		if err != nil {
			return nil, err
		}
		read, err := pgsql.QueryText(ctx, conn, "SELECT extract(epoch FROM pg_conf_load_time()) >= $1::numeric",
			strconv.FormatFloat(float64(signaledAt.UnixMicro())/1e6, 'f', 6, 64))
		if err == nil && read == "t" {
			return conn, nil
		}
		pgsql.Close(conn)
		if err == nil {
			err = osproc.Sleep(ctx, 2*time.Millisecond)
		}
		if err != nil {
			return nil, err
		}
	}
}

// verifyCommitsWaitForStandby returns once it has seen a commit wait for a standby. It commits repeatedly in a separate
// session, and terminates that session as soon as it waits.
func (s *Server) verifyCommitsWaitForStandby(ctx context.Context, watch *pgconn.PgConn) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 5*time.Second, errors.New("timed out verifying that commits wait for a "+
		"synchronous standby"))
	defer cancel()
	conn, err := s.client.ConnectLocal(ctx, map[string]string{"synchronous_commit": "remote_apply"})
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	var ended error
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ended == nil {
			_, ended = pgsql.QueryText(ctx, conn, emitMessageSQL)
		}
	}()
	err = terminateOnceInSyncRepWait(ctx, conn.PID(), watch, done)
	cancel() // With commit_hold, the terminated session still waits for its standbys, which may be down.
	<-done
	if errors.Is(err, errSessionEnded) {
		return fmt.Errorf("%w: %w", err, ended)
	}
	return err
}

var errSessionEnded = errors.New("the session that verifies synchronous replication was terminated")

// terminateOnceInSyncRepWait polls until the session waits for a standby, and then terminates it.
func terminateOnceInSyncRepWait(ctx context.Context, session uint32, watch *pgconn.PgConn, done <-chan struct{}) error {
	pid := strconv.FormatUint(uint64(session), 10)
	for {
		event, err := pgsql.QueryText(ctx, watch, "SELECT wait_event FROM pg_stat_activity WHERE pid = $1", pid)
		if err == nil && event == "SyncRep" {
			_, err = pgsql.QueryText(ctx, watch, "SELECT pg_terminate_backend($1)", pid)
			return err
		}
		select {
		case <-done:
			err = errSessionEnded
		default:
		}
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			return err
		}
	}
}
