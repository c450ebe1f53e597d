package demo

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/security/pki"
)

// writer inserts rows continuously through a connection string that lists all members. It records which writes were
// acknowledged and when. Its methods are safe for concurrent use.
type writer struct {
	config *pgconn.Config
	cancel context.CancelFunc
	done   sync.WaitGroup

	mu   sync.Mutex
	acks []ack // oldest first
}

// ack is an acknowledged write.
type ack struct {
	id int
	at time.Time
}

func startWriter(ctx context.Context, members []*member) (*writer, error) {
	var hosts, ports []string
	for _, m := range members {
		hosts = append(hosts, "127.0.0.1")
		ports = append(ports, strconv.Itoa(m.pgPort))
	}
	config, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%s user=postgres dbname=postgres sslmode=verify-full "+
		"sslrootcert='%s' target_session_attrs=read-write connect_timeout=1",
		strings.Join(hosts, ","), strings.Join(ports, ","), members[0].pkiDir().CACertPath()))
	if err != nil {
		return nil, err
	}
	if config.Password, err = members[0].password("superuser"); err != nil {
		return nil, err
	}
	w := &writer{config: config}
	if _, err := w.query(ctx, "create table demo (id bigint primary key)"); err != nil {
		return nil, err
	}
	ctx, w.cancel = context.WithCancel(ctx)
	w.done.Go(func() { w.run(ctx) })
	return w, nil
}

func (m *member) pkiDir() pki.Dir { return pki.Dir(m.dir + "/pki") }

func (m *member) password(user string) (string, error) {
	text, err := os.ReadFile(m.pkiDir().PasswordPath(user))
	return strings.TrimSpace(string(text)), err
}

// query runs one statement on the primary in a new session.
func (w *writer) query(ctx context.Context, sql string) ([][][]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	conn, err := pgconn.ConnectConfig(ctx, w.config)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	result := conn.ExecParams(ctx, sql, nil, nil, nil, nil).Read()
	return result.Rows, result.Err
}

func (w *writer) run(ctx context.Context) {
	var conn *pgconn.PgConn
	pace := time.Tick(5 * time.Millisecond)
	for id := 1; ctx.Err() == nil; id++ {
		<-pace
		call, cancel := context.WithTimeout(ctx, 2*time.Second)
		var err error
		if conn == nil {
			conn, err = pgconn.ConnectConfig(call, w.config)
		}
		if err == nil {
			err = conn.Exec(call, fmt.Sprintf("insert into demo values (%d)", id)).Close()
		}
		if err == nil {
			w.mu.Lock()
			w.acks = append(w.acks, ack{id, time.Now()})
			w.mu.Unlock()
		} else if conn != nil {
			_ = conn.Close(call)
			conn = nil
		}
		cancel()
	}
}

func (w *writer) stop() {
	w.cancel()
	w.done.Wait()
}

// acksSince returns the writes that were acknowledged after the given time. The caller must not modify them.
func (w *writer) acksSince(since time.Time) []ack {
	w.mu.Lock()
	defer w.mu.Unlock()
	first := len(w.acks)
	for first > 0 && w.acks[first-1].at.After(since) {
		first--
	}
	return w.acks[first:]
}

// longestWriteOutage returns the longest period without an acknowledgement after since, including an ongoing one.
func (w *writer) longestWriteOutage(since time.Time) (longest time.Duration) {
	for _, a := range w.acksSince(since) {
		longest = max(longest, a.at.Sub(since))
		since = a.at
	}
	return max(longest, time.Since(since))
}

// countLostWrites returns the number of acknowledged writes, and how many of them the primary does not have.
func (w *writer) countLostWrites(ctx context.Context) (acknowledged, lost int, err error) {
	acks := w.acksSince(time.Time{})
	rows, err := w.query(ctx, "select id from demo")
	if err != nil {
		return 0, 0, err
	}
	present := make(map[string]bool, len(rows))
	for _, row := range rows {
		present[string(row[0])] = true
	}
	for _, a := range acks {
		if !present[strconv.Itoa(a.id)] {
			lost++
		}
	}
	return len(acks), lost, nil
}
