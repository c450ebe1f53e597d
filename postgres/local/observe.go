package local

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/wal"
)

// observeTimeout bounds an observation whose context has no earlier deadline.
const observeTimeout = 5 * time.Second

// fileReadDelay is how long ObserveCached waits for the status query before it starts to read the files anyway.
const fileReadDelay = 100 * time.Millisecond

// sqlObserver holds the persistent connections. One observation uses them at a time.
type sqlObserver struct {
	archived wal.LSN         // the last known postgres.Status.Archived
	sem      chan struct{}   // semaphore, held during an observation
	closed   context.Context // cancelled by close
	cancel   context.CancelFunc
	conn     *pgconn.PgConn
	since    time.Duration // when conn was opened
	repl     *pgconn.PgConn
	text     []byte // the last result of statusSQL
	row      statusRow
	timeline timelineCache
	history  historyCache

	suspended suspension
}

// historyCache caches the history of the last observed timeline. It is valid only for one server start, because a clone
// or rewind may bring a different timeline with the same number (hazard B10).
type historyCache struct {
	started int64
	history wal.History
}

// timelineCache caches the highest timeline observed on a replica since its start. pg_control records a new timeline only
// at the next restartpoint.
type timelineCache struct {
	started  int64
	timeline wal.Timeline
}

func (l *sqlObserver) init() {
	l.sem = make(chan struct{}, 1)
	l.closed, l.cancel = context.WithCancel(context.Background())
}

func (l *sqlObserver) close() {
	l.sem <- struct{}{}
	defer func() { <-l.sem }()
	l.cancel()
	l.drop()
}

func (l *sqlObserver) drop() {
	pgsql.Close(l.conn)
	pgsql.Close(l.repl)
	l.conn, l.repl = nil, nil
}

// Observe implements postgres.Controller. It reads the files and runs the status query concurrently.
func (s *Server) Observe(ctx context.Context) postgres.Status {
	return s.completeStatus(s.observe(ctx, nil))
}

// ObserveCached implements postgres.Controller. It reuses the previous file data while the same server responds with the same
// role and timeline.
func (s *Server) ObserveCached(ctx context.Context) postgres.Status {
	return s.completeStatus(s.observe(ctx, s.fileCache.Load()))
}

// completeStatus adds the state that is tracked between observations to st.
func (s *Server) completeStatus(st postgres.Status) postgres.Status {
	s.client.MaybeVerifyLogins(s.observer.closed, st)
	if st.Data == postgres.DataReady { // until then, the users may not have been created
		st.Problems = s.problems()
	}
	s.addConnectionProblems(&st)
	for i, slot := range st.Slots {
		if slot.Unready != "" {
			st.Slots[i].Unready = s.slots.Unready(slot.Name)
		}
	}
	s.certificates.Report(&st, time.Now())
	st.RecoveryCommandIdle = s.recoveryCommandIdle.Load()
	st.CancelledWaits = s.serverLog.CancelledWaits()
	return st
}

// cachedFiles caches the file data from when the server last responded.
type cachedFiles struct {
	seen        fileState
	incarnation incarnation
}

// incarnation identifies the period since a server's start or promotion.
type incarnation struct {
	started  time.Time
	role     postgres.Role
	timeline wal.Timeline
}

func (s *Server) observe(ctx context.Context, known *cachedFiles) postgres.Status {
	st := postgres.Status{At: s.cfg.Now()}
	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	startRead := sync.OnceValue(func() chan fileState {
		files := make(chan fileState, 1)
		go func() { files <- s.files.observe(ctx) }()
		return files
	})
	if known == nil {
		startRead()
	} else {
		// Start reading early, because a hung server uses up the whole timeout.
		late := time.AfterFunc(fileReadDelay, func() { startRead() })
		defer late.Stop()
	}
	effective, err := s.observer.sql(ctx, s, &st)
	var seen fileState
	if known != nil && err == nil && known.incarnation == (incarnation{st.PostmasterStart, st.Role, st.Timeline}) {
		seen = known.seen
	} else {
		seen = <-startRead()
	}
	st.Data, st.DataErr, st.Control, st.Disks = seen.data, seen.problem, seen.control.Control, seen.disks
	st.Incomplete = seen.missing
	if err != nil {
		st = postgres.Status{At: st.At, Data: st.Data, DataErr: st.DataErr, Control: st.Control, Err: err,
			ExitReason: seen.exitReason, Disks: seen.disks, Incomplete: seen.missing}
		s.trackLockout(&st, s.isReady(context.WithoutCancel(ctx)))
		s.trackStreaming(ctx, st)
		return st
	}
	if st.Timeline != 0 && st.Data == postgres.DataReady {
		s.fileCache.Store(&cachedFiles{seen, incarnation{st.PostmasterStart, st.Role, st.Timeline}})
	}
	st.Responding = true
	s.trackLockout(&st, true)
	s.trackStreaming(ctx, st)
	if st.Role == postgres.RoleReplica {
		st.InsufficientParameter = pgconf.InsufficientParameter(effective, st.Control.Settings)
	}
	if st.Role == postgres.RoleReplica && st.Timeline == 0 {
		st.Timeline = max(st.Control.Checkpoint.Timeline, st.Control.MinRecovery.Timeline)
	}
	if seen.data != postgres.DataUnknown {
		st.History = s.observer.historyOf(ctx, s, st.PostmasterStart, st.Timeline)
	}
	return st
}

// sql runs the status query, reconnecting once if the persistent connection is dead. It also returns the effective
// values of pgconf.StandbyParameters.
func (l *sqlObserver) sql(ctx context.Context, s *Server, st *postgres.Status) (effective map[string]int, err error) {
	if err := l.acquire(ctx); err != nil {
		return nil, err
	}
	defer func() { <-l.sem }()
	if l.closed.Err() != nil {
		return nil, errors.New("the controller is closed")
	}
	kept := l.conn != nil
	row, err := l.query(ctx, s)
	if err != nil && ctx.Err() == nil && (kept || isPromotionRace(err)) {
		row, err = l.query(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	if err := row.status(st); err != nil {
		return nil, err
	}
	if st.Role == postgres.RoleReplica {
		l.replicaTimeline(ctx, s, st)
	} else {
		pgsql.Close(l.repl)
		l.repl = nil
	}
	if err := l.pending(ctx, row.Pending, st); err != nil {
		return nil, err
	}
	if row.Segment != 0 {
		// A slow directory listing must not make the server appear unresponsive.
		if at, err := s.archiver.ArchivedTo(ctx, st.Current, row.Segment); err == nil {
			l.archived = at
		} else if l.archived == 0 {
			return nil, err
		}
		st.Archived = l.archived
	}
	s.client.PollPasswordChanges(ctx, l.conn)
	s.certificates.Poll(ctx, l.conn)
	problems := append(row.durabilityProblems(), l.writeBlockers(ctx, s, row)...)
	if p := l.suspended.check(ctx, s); p.Code != "" {
		problems = append(problems, p)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settingProblems = problems
	s.replicas = s.replicas[:0:0]
	for _, w := range st.Walsenders {
		if w.User == s.client.Credentials(pgclient.Replication).Username {
			s.replicas = append(s.replicas, w.ClientAddr)
		}
	}
	if conf := s.conf.Applied(); conf != nil {
		st.PendingRestart = pgconf.AddRaisedToPending(st.PendingRestart, row.Standby, conf.Parameters)
	}
	return row.Standby, nil
}

// acquire acquires the semaphore. The caller must release it.
func (l *sqlObserver) acquire(ctx context.Context) error {
	select {
	case l.sem <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("a previous status query has not finished: %w", context.Cause(ctx))
	}
}

// isPromotionRace reports whether err indicates that the server was promoted during the status query.
func isPromotionRace(err error) bool {
	var pgErr *pgconn.PgError
	return errors.As(err, &pgErr) && pgErr.Code == "55000"
}

// query connects if necessary and runs the status query.
func (l *sqlObserver) query(ctx context.Context, s *Server) (statusRow, error) {
	if l.conn == nil || l.conn.IsClosed() || s.client.SessionProblem() != "" && s.cfg.Now()-l.since > pgclient.SessionRetryInterval {
		l.drop()
		l.since = s.cfg.Now()
		conn, err := s.client.ConnectLocal(ctx, map[string]string{"statement_timeout": "2000",
			"synchronous_commit": pgclient.UseServerDefault, "default_transaction_read_only": pgclient.UseServerDefault})
		if err != nil {
			return statusRow{}, err
		}
		if _, err := conn.Prepare(ctx, "look", statusSQL, nil); err != nil {
			pgsql.Close(conn)
			return statusRow{}, s.client.Classify(err)
		}
		l.conn = conn
	}
	result := l.conn.ExecPrepared(ctx, "look", nil, nil, nil).Read()
	if result.Err != nil {
		if l.conn.IsClosed() {
			l.conn = nil
		}
		return statusRow{}, s.client.Classify(result.Err)
	}
	if len(result.Rows) != 1 || len(result.Rows[0]) != 1 {
		return statusRow{}, fmt.Errorf("the status query returned %d rows, expected one", len(result.Rows))
	}
	text := result.Rows[0][0]
	if bytes.Equal(text, l.text) {
		return l.row, nil // an idle server returns the same result, so skip decoding
	}
	var row statusRow
	if err := json.Unmarshal(text, &row); err != nil {
		return statusRow{}, fmt.Errorf("parse the result of the status query: %w", err)
	}
	l.text, l.row = text, row
	return row, nil
}

// replicaTimeline determines the timeline of a replica without a WAL receiver. The cached timeline is valid unless
// pg_wal has a later history file, which the server stores before it switches (readTimeLineHistory in the PostgreSQL
// source). Otherwise only the replication protocol reveals the timeline. If that fails, the highest timeline observed
// since the server's start is used.
func (l *sqlObserver) replicaTimeline(ctx context.Context, s *Server, st *postgres.Status) {
	started := st.PostmasterStart.UnixMicro()
	if l.timeline.started != started {
		l.timeline = timelineCache{started: started}
	}
	if st.Timeline == 0 && l.timeline.timeline != 0 && hasNoLaterTimeline(ctx, s.cfg.DataDir, l.timeline.timeline) {
		st.Timeline = l.timeline.timeline // usual during a failover, when a new session is costly
	}
	if st.Timeline == 0 {
		line, err := l.identify(ctx, s)
		if err != nil {
			s.log.DebugContext(ctx, "failed to determine the timeline of a replica that is not streaming", "error", err)
		}
		st.Timeline = max(line, l.timeline.timeline)
	}
	l.timeline.timeline = max(l.timeline.timeline, st.Timeline)
}

// hasNoLaterTimeline reports whether pg_wal definitely has no history file of a later timeline.
func hasNoLaterTimeline(ctx context.Context, dataDir string, timeline wal.Timeline) bool {
	none, _ := op.RunCancellable(ctx, func() bool {
		entries, err := os.ReadDir(filepath.Join(dataDir, "pg_wal"))
		return err == nil && !slices.ContainsFunc(entries, func(e os.DirEntry) bool {
			tl, ok := wal.ParseHistoryName(e.Name())
			return ok && tl > timeline
		})
	})
	return none
}

func (l *sqlObserver) identify(ctx context.Context, s *Server) (wal.Timeline, error) {
	if l.repl == nil || l.repl.IsClosed() {
		host, port := s.client.LocalAddress(s.cfg.UseUnixSocketRepl)
		ctx, cancel := context.WithTimeout(ctx, pgclient.DialTimeout)
		defer cancel()
		conn, err := s.client.Connect(ctx, pgclient.Target{Host: host, Port: port, Account: pgclient.Replication, Replication: true})
		if err != nil {
			return 0, err
		}
		l.repl = conn
	}
	info, err := pgsql.IdentifySystem(ctx, l.repl)
	return info.Position.Timeline, err
}

// pending fills in st.PendingRestart, with the new values from the configuration files. It omits parameters that were
// removed again before a restart, which PostgreSQL still flags.
func (l *sqlObserver) pending(ctx context.Context, names map[string]string, st *postgres.Status) error {
	if len(names) == 0 {
		return nil
	}
	text, err := pgsql.QueryText(ctx, l.conn, `SELECT json_object_agg(s.name, COALESCE(f.setting, s.boot_val)) FROM pg_settings s
		LEFT JOIN (SELECT DISTINCT ON (name) name, setting FROM pg_file_settings ORDER BY name, seqno DESC) f ON lower(f.name) = lower(s.name)
		WHERE s.pending_restart AND (f.name IS NOT NULL OR s.setting <> COALESCE(s.boot_val, '') AND s.source NOT IN ('default', 'override'))`)
	if err != nil {
		return err
	}
	var values map[string]*string
	if text != "" {
		if err := json.Unmarshal([]byte(text), &values); err != nil {
			return fmt.Errorf("parse the settings pending restart: %w", err)
		}
	}
	st.PendingRestart = map[string]postgres.Change{}
	for name, old := range names {
		// PostgreSQL flags the recovery parameters that were removed after a promotion. Patroni skips them too.
		if pgconf.IsRecoveryParameter(name) || name == "hot_standby" {
			continue
		}
		v, waits := values[name]
		if !waits {
			continue
		}
		change := postgres.Change{Old: old}
		if v != nil {
			change.New = *v
		}
		st.PendingRestart[name] = change
	}
	return nil
}

// historyOf returns the history of a timeline. It reads the file once per server start.
func (l *sqlObserver) historyOf(ctx context.Context, s *Server, started time.Time, tip wal.Timeline) wal.History {
	if tip == 0 || l.acquire(ctx) != nil {
		return wal.History{}
	}
	defer func() { <-l.sem }()
	if l.history.history.Tip == tip && l.history.started == started.UnixMicro() {
		return l.history.history
	}
	history, ok := op.RunCancellable(ctx, func() wal.History {
		h, err := datadir.ReadHistory(s.cfg.DataDir, tip)
		if err != nil {
			s.log.WarnContext(ctx, "failed to read the timeline history file", "timeline", uint32(tip), "error", err)
		}
		return h
	})
	if ok {
		l.history = historyCache{started: started.UnixMicro(), history: history}
	}
	return history
}
