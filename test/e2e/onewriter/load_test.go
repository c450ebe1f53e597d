package onewriter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// The continuous write load on each node.
const (
	inserters = 3               // sessions that insert back to back
	copiers   = 3               // sessions that COPY for two seconds, back to back
	copyTime  = 2 * time.Second // duration of one COPY
	// Interval between COPY starts. The newest COPY always has more than a second left.
	copyStep         = 650 * time.Millisecond
	insertInterval   = 2 * time.Millisecond  // between two inserts
	retryDelay       = 15 * time.Millisecond // before retrying a node that rejects writes
	statementTimeout = 20 * time.Second      // long, so that late acknowledgements are seen
)

// term identifies one period as primary. A postmaster becomes primary at most once and remains so until it exits
// (demotion starts a new postmaster, and restart_after_crash is off), and a session never changes its postmaster. The
// node and the postmaster's start time therefore identify the term that acknowledged a write, even if the session was
// opened on a replica. A restart in place gives one epoch several terms on the same node; only terms on different nodes
// must not interleave.
type term struct {
	node  *rig.Node
	start string
}

// ack is one acknowledged statement.
type ack struct {
	sent, at time.Time // on this process's monotonic clock
	term     term
	id       int64
}

// load runs writers on every node, each pinned to its node, and records their acknowledgements.
type load struct {
	scope   context.Context
	end     context.CancelFunc
	running sync.WaitGroup
	next    atomic.Int64

	mu     sync.Mutex
	acks   []ack
	latest map[*rig.Node]ack
	failed map[*rig.Node]int         // failed statements and connections, except rejections by a replica
	copies map[*rig.Node][]time.Time // start of each session's COPY in flight, or zero
}

func newLoad(nodes []*rig.Node) *load {
	l := &load{latest: map[*rig.Node]ack{}, failed: map[*rig.Node]int{}, copies: map[*rig.Node][]time.Time{}}
	l.scope, l.end = context.WithCancel(context.Background())
	for _, n := range nodes {
		l.attach(n)
	}
	return l
}

// attach starts the writers of a node and returns a function that stops them.
func (l *load) attach(n *rig.Node) (detach func()) {
	ctx, cancel := context.WithCancel(l.scope)
	l.mu.Lock()
	l.copies[n] = make([]time.Time, copiers)
	l.mu.Unlock()
	for i := range inserters + copiers {
		s := &session{load: l, node: n, copier: i - inserters}
		l.running.Go(func() { s.run(ctx) })
	}
	return cancel
}

func (l *load) stop() {
	l.end()
	l.running.Wait()
}

// reset discards the recorded acknowledgements and returns the next row ID.
func (l *load) reset() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acks = nil
	return l.next.Load() + 1
}

// record returns the acknowledgements since the last reset, in chronological order.
func (l *load) record() []ack {
	l.mu.Lock()
	acks := slices.Clone(l.acks)
	l.mu.Unlock()
	slices.SortFunc(acks, func(a, b ack) int { return a.at.Compare(b.at) })
	return acks
}

// last returns a node's most recent acknowledgement.
func (l *load) last(n *rig.Node) (ack, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a, ok := l.latest[n]
	return a, ok
}

// copying reports whether the node has a COPY in flight with more than a second left.
func (l *load) copying(n *rig.Node) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.copies[n], func(sent time.Time) bool {
		return time.Since(sent) < copyTime-time.Second
	})
}

// session is one client: an inserter, or a copier when copier is not negative.
type session struct {
	load   *load
	node   *rig.Node
	copier int
}

// address returns the DSN of the session's node. Inserters use TCP, copiers the Unix socket.
func (s *session) address() string {
	host := s.node.Host
	if s.copier >= 0 {
		host = s.node.SocketDir()
	}
	return dsn(host, s.node.PGPort)
}

func dsn(host string, port int) string {
	return fmt.Sprintf("host=%s port=%d user=postgres password=super-secret dbname=postgres sslmode=disable", host,
		port)
}

func (s *session) run(ctx context.Context) {
	for ctx.Err() == nil {
		conn, t, err := connect(ctx, s.address(), s.node)
		if err != nil {
			s.load.recordResult(s, err, ack{})
			rig.Sleep(ctx, retryDelay)
			continue
		}
		for err == nil && ctx.Err() == nil {
			err = s.write(ctx, conn, t)
		}
		closeConn(conn)
	}
}

// connect opens a session and identifies its term.
func connect(ctx context.Context, address string, n *rig.Node) (*pgconn.PgConn, term, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, err := pgconn.Connect(ctx, address)
	if err != nil {
		return nil, term{}, err
	}
	results, err := conn.Exec(ctx, "select pg_postmaster_start_time()").ReadAll()
	if err != nil {
		closeConn(conn)
		return nil, term{}, err
	}
	return conn, term{node: n, start: string(results[0].Rows[0][0])}, nil
}

func closeConn(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = conn.Close(ctx)
}

// write sends one statement, and returns an error when the session has to be replaced.
func (s *session) write(ctx context.Context, conn *pgconn.PgConn, t term) error {
	id := s.load.next.Add(1)
	statement := fmt.Sprintf("insert into acked values (%d)", id)
	if s.copier >= 0 {
		s.load.staggerCopy(ctx, s)
		statement = fmt.Sprintf("copy acked from program 'sleep %v; echo %d'", copyTime.Seconds(), id)
	}
	call, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	sent := time.Now()
	_, err := conn.Exec(call, statement).ReadAll()
	at := time.Now()
	s.load.recordResult(s, err, ack{sent: sent, at: at, term: t, id: id})
	var pgErr *pgconn.PgError
	switch {
	case err == nil && s.copier < 0:
		rig.Sleep(ctx, insertInterval) // paces the load
	case err == nil:
	case !errors.As(err, &pgErr) || conn.IsClosed():
		return err
	default: // read-only, or the table has not replicated yet
		rig.Sleep(ctx, retryDelay)
	}
	return nil
}

// staggerCopy staggers the COPYs of a node.
func (l *load) staggerCopy(ctx context.Context, s *session) {
	for ctx.Err() == nil {
		l.mu.Lock()
		youngest := slices.MaxFunc(l.copies[s.node], time.Time.Compare)
		left := copyStep - time.Since(youngest)
		if left <= 0 {
			l.copies[s.node][s.copier] = time.Now()
			l.mu.Unlock()
			return
		}
		l.mu.Unlock()
		rig.Sleep(ctx, min(left, retryDelay))
	}
}

// recordResult records the result of a statement.
func (l *load) recordResult(s *session, err error, a ack) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.copier >= 0 {
		l.copies[s.node][s.copier] = time.Time{}
	}
	switch {
	case err == nil:
		l.acks = append(l.acks, a)
		l.latest[s.node] = a
	case l.scope.Err() == nil && !readOnly(err):
		l.failed[s.node]++
	}
}

func readOnly(err error) bool {
	var pgErr *pgconn.PgError
	return errors.As(err, &pgErr) && pgErr.Code == "25006"
}

// failures returns the number of failures on a node since its writers were attached.
func (l *load) failures(n *rig.Node) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed[n]
}
