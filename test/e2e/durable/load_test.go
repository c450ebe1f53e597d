package durable

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/test/internal/rig"
)

const (
	sessions     = 20                     // concurrent writers
	refused      = 100 * time.Millisecond // retry delay while there is no primary
	readInterval = 5 * time.Millisecond   // polling interval of the reader
	again        = 2000                   // rows that the reader rereads after reconnecting
)

// row is what the clients observed about a row. Its ID is its index. Times are milliseconds since the load started; 0
// means never.
type row struct {
	acked, seen int32
	port        uint16 // of the server that acknowledged or returned it
}

// load is a set of writers and one reader that connect to the current primary as an ordinary role.
type load struct {
	soft, hard       context.Context // soft stops the loops; hard also cancels statements in flight
	endSoft, endHard context.CancelFunc
	running          sync.WaitGroup

	mu             sync.Mutex
	address        string // connection string with all nodes
	began          time.Time
	rows           []row
	inFlight       [sessions]int // row IDs in flight
	acked          int
	warned         int // commits acknowledged with a warning, which carry no guarantee
	seen           int // rows read
	unacknowledged int // rows read but never acknowledged
	last           time.Time
	longest        time.Duration // longest write outage since the last call of silence
}

func newLoad(c *rig.Cluster) *load {
	l := &load{began: time.Now(), last: time.Now(), rows: make([]row, 1)}
	l.soft, l.endSoft = context.WithCancel(context.Background())
	l.hard, l.endHard = context.WithCancel(context.Background())
	l.aim(c)
	for i := range sessions {
		l.running.Go(func() {
			l.repeat(func(conn *pgconn.PgConn, warned *bool) error { return l.write(i, conn, warned) })
		})
	}
	l.running.Go(l.read)
	return l
}

// aim updates the clients' node list. It raises connect_timeout, because on a busy machine many clients with a short
// one would never connect.
func (l *load) aim(c *rig.Cluster) {
	l.mu.Lock()
	defer l.mu.Unlock()
	replace := strings.NewReplacer("user=postgres", "user=app", "connect_timeout=1", "connect_timeout=10")
	l.address = replace.Replace(c.DSN())
}

// stop stops the clients after their statements in flight have finished.
func (l *load) stop() {
	l.endSoft()
	l.running.Wait()
}

// abort stops the clients immediately. It cancels the statements in flight, for which no guarantee holds.
func (l *load) abort() {
	l.endHard()
	l.stop()
}

// repeat calls do in a loop, reconnecting after an error, until the load stops.
func (l *load) repeat(do func(conn *pgconn.PgConn, warned *bool) error) {
	for l.soft.Err() == nil {
		l.mu.Lock()
		address := l.address
		l.mu.Unlock()
		warned := false
		conn, err := connect(l.hard, address, &warned)
		if err != nil {
			rig.Sleep(l.soft, refused) // retry backoff
			continue
		}
		for err == nil && l.soft.Err() == nil {
			err = do(conn, &warned)
		}
		closeConn(conn)
	}
}

func connect(ctx context.Context, address string, warned *bool) (*pgconn.PgConn, error) {
	config, err := pgconn.ParseConfig(address)
	if err != nil {
		return nil, err
	}
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { *warned = *warned || n.Code == "01000" }
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	return pgconn.ConnectConfig(ctx, config)
}

func closeConn(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = conn.Close(ctx)
}

// write inserts a row. It has no timeout, because canceling the wait for the synchronous standbys would make a row
// visible that can still be lost.
func (l *load) write(session int, conn *pgconn.PgConn, warned *bool) error {
	l.mu.Lock()
	id := len(l.rows)
	l.rows = append(l.rows, row{})
	l.inFlight[session] = id
	l.mu.Unlock()
	*warned = false
	_, err := conn.Exec(l.hard, fmt.Sprintf("insert into acked values (%d)", id)).ReadAll()
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight[session] = 0
	switch {
	case err != nil:
	case *warned:
		l.warned++
	default:
		l.rows[id].acked, l.rows[id].port = l.since(now), port(conn)
		l.acked++
		l.longest = max(l.longest, now.Sub(l.last))
		l.last = now
	}
	return err
}

func (l *load) since(t time.Time) int32 { return max(int32(t.Sub(l.began).Milliseconds()), 1) }

func port(conn *pgconn.PgConn) uint16 {
	_, text, _ := strings.Cut(conn.Conn().RemoteAddr().String(), ":")
	n, _ := strconv.ParseUint(text, 10, 16)
	return uint16(n)
}

// read polls for new rows and records them. An ID is reread until a query has started after its insert finished.
func (l *load) read() {
	var session *pgconn.PgConn
	from := 1
	l.repeat(func(conn *pgconn.PgConn, _ *bool) error {
		if conn != session { // after a crash a server exposes unacknowledged commits
			session, from = conn, max(from-again, 1)
		}
		l.mu.Lock()
		settled := len(l.rows)
		for _, id := range l.inFlight {
			if id != 0 {
				settled = min(settled, id)
			}
		}
		l.mu.Unlock()
		var ids []int
		err := each(l.hard, conn, fmt.Sprintf("select id from acked where id >= %d", from),
			func(id int) { ids = append(ids, id) })
		if err != nil {
			return err
		}
		now := time.Now()
		l.mu.Lock()
		for _, id := range ids {
			if r := &l.rows[id]; r.seen == 0 {
				r.seen = l.since(now)
				if r.acked == 0 {
					r.port = port(conn)
				}
			}
		}
		l.mu.Unlock()
		from = settled
		rig.Sleep(l.soft, readInterval) // paces the load
		return nil
	})
}

// each calls do for every id that a query returns.
func each(ctx context.Context, conn *pgconn.PgConn, query string, do func(id int)) error {
	results := conn.Exec(ctx, query)
	for results.NextResult() {
		for r := results.ResultReader(); r.NextRow(); {
			id, err := strconv.Atoi(string(r.Values()[0]))
			if err != nil {
				_ = results.Close()
				return err
			}
			do(id)
		}
	}
	return results.Close()
}

// flowing reports whether the number of acknowledged writes has grown well beyond since.
func (l *load) flowing(since int) bool { return l.count() > since+10*sessions }

func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acked
}

// tally counts what the reader has seen.
func (l *load) tally() {
	for _, r := range l.rows {
		if r.seen != 0 {
			l.seen++
			if r.acked == 0 {
				l.unacknowledged++
			}
		}
	}
}

// longestOutage returns the longest write outage since the previous call.
func (l *load) longestOutage() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	longest := l.longest
	l.longest = 0
	return longest
}

// next returns the ID of the next row.
func (l *load) next() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.rows)
}

// absent is an acknowledged or read row that is missing on a server.
type absent struct {
	id int
	row
}

// missing returns the acknowledged or read rows that a node lacks, starting at the ID from.
func (l *load) missing(ctx context.Context, n *rig.Node, from int) ([]absent, error) {
	l.mu.Lock()
	want := slices.Clone(l.rows[from:])
	l.mu.Unlock()
	conn, err := superuser(ctx, n)
	if err != nil {
		return nil, err
	}
	defer closeConn(conn)
	if err := each(ctx, conn, fmt.Sprintf("select id from acked where id >= %d", from), func(id int) {
		if id-from < len(want) {
			want[id-from] = row{}
		}
	}); err != nil {
		return nil, err
	}
	var all []absent
	for i, r := range want {
		if r.acked != 0 || r.seen != 0 {
			all = append(all, absent{from + i, r})
		}
	}
	return all, nil
}

func superuser(ctx context.Context, n *rig.Node) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return pgconn.Connect(ctx, fmt.Sprintf(
		"host=%s port=%d user=postgres password=super-secret dbname=postgres sslmode=disable", n.Host, n.PGPort))
}
