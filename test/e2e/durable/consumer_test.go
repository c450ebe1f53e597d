package durable

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// consumer reads the logical slot "ledger" on the current leader. Like a subscription, it stores each commit before
// confirming it, and resumes from its own position rather than the slot's.
type consumer struct {
	ctx     context.Context
	end     context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex
	address  string
	received []commit // in order of arrival
	open     []int    // rows of the transaction being received
	at       wal.Position
	ahead    int // commits received that a new leader lacked
	again    int // commits that would be duplicates if it resumed from the slot's position
}

// commit is an entry of the ledger.
type commit struct {
	rows []int
	end  wal.LSN
}

func newConsumer(c *rig.Cluster) *consumer {
	s := &consumer{address: strings.Replace(c.DSN(), "connect_timeout=1", "connect_timeout=5 replication=database", 1)}
	s.ctx, s.end = context.WithCancel(context.Background())
	s.running.Go(func() {
		for s.ctx.Err() == nil {
			if err := s.session(); err != nil {
				s.mu.Lock()
				s.open = nil
				s.mu.Unlock()
				rig.Sleep(s.ctx, refused) // retry backoff
			}
		}
	})
	return s
}

func (s *consumer) stop() {
	s.end()
	s.running.Wait()
}

// session streams from one server until the connection fails.
func (s *consumer) session() error {
	conn, err := pgconn.Connect(s.ctx, s.address)
	if err != nil {
		return err
	}
	defer closeConn(conn)
	if err := s.recognise(conn); err != nil {
		return err
	}
	if err := s.compare(conn); err != nil {
		return err
	}
	s.mu.Lock()
	from := s.at.LSN
	s.mu.Unlock()
	conn.Frontend().SendQuery(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION SLOT ledger LOGICAL %v", from)})
	if err := conn.Frontend().Flush(); err != nil {
		return err
	}
	for {
		message, err := conn.ReceiveMessage(s.ctx)
		if err != nil {
			return err
		}
		switch m := message.(type) {
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(m)
		case *pgproto3.CopyBothResponse, *pgproto3.ParameterStatus, *pgproto3.NoticeResponse:
		case *pgproto3.CopyData:
			if err := s.take(conn, m.Data); err != nil {
				return err
			}
		default:
			return fmt.Errorf("the server ended the stream: %T", m)
		}
	}
}

// recognise finds where a new leader's timeline forked from the ledger's. Ledger entries beyond that point are void.
func (s *consumer) recognise(conn *pgconn.PgConn) error {
	rows, err := conn.Exec(s.ctx, "IDENTIFY_SYSTEM").ReadAll()
	if err != nil {
		return err
	}
	tip, err := strconv.ParseUint(string(rows[0].Rows[0][1]), 10, 32)
	if err != nil {
		return err
	}
	history := wal.History{Tip: wal.Timeline(tip)}
	if tip > 1 {
		rows, err := conn.Exec(s.ctx, fmt.Sprintf("TIMELINE_HISTORY %d", tip)).ReadAll()
		if err != nil {
			return err
		}
		if history, err = wal.ParseHistory(history.Tip, rows[0].Rows[0][1]); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, left := range history.Switches {
		if left.Timeline != s.at.Timeline || s.at.LSN <= left.LSN {
			continue
		}
		for len(s.received) > 0 && s.received[len(s.received)-1].end > left.LSN {
			s.received = s.received[:len(s.received)-1]
			s.ahead++
		}
		s.at.LSN = left.LSN
	}
	s.at.Timeline = history.Tip
	return nil
}

// compare compares the slot's position with the consumer's.
func (s *consumer) compare(conn *pgconn.PgConn) error {
	rows, err := conn.Exec(s.ctx, "select confirmed_flush_lsn from pg_replication_slots where slot_name = 'ledger'").ReadAll()
	if err != nil {
		return err
	}
	if len(rows[0].Rows) == 0 {
		return errors.New("the slot does not exist yet")
	}
	confirmed, err := wal.ParseLSN(string(rows[0].Rows[0][0]))
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := len(s.received) - 1; i >= 0 && s.received[i].end > confirmed; i-- {
		s.again++
	}
	return nil
}

var inserted = regexp.MustCompile(`^table public\.acked: INSERT: id\[bigint\]:(\d+)$`)

// take processes a replication message and confirms the position stored in the ledger.
func (s *consumer) take(conn *pgconn.PgConn, data []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, confirm := wal.LSN(binary.BigEndian.Uint64(data[1:])), false
	switch text := ""; data[0] {
	case 'k': // keepalive: everything up to here was sent
		if len(s.open) == 0 {
			s.at.LSN = max(s.at.LSN, at)
		}
		confirm = true
	case 'w':
		text = string(data[25:])
		if row := inserted.FindStringSubmatch(text); row != nil {
			id, err := strconv.Atoi(row[1])
			if err != nil {
				return err
			}
			s.open = append(s.open, id)
		} else if strings.HasPrefix(text, "COMMIT") {
			s.received = append(s.received, commit{s.open, at})
			s.at.LSN, s.open, confirm = at, nil, true
		}
	}
	if !confirm {
		return nil
	}
	status := make([]byte, 34)
	status[0] = 'r'
	for i := range 3 { // written, flushed, applied
		binary.BigEndian.PutUint64(status[1+8*i:], uint64(s.at.LSN))
	}
	binary.BigEndian.PutUint64(status[25:], uint64(time.Since(epoch).Microseconds()))
	conn.Frontend().Send(&pgproto3.CopyData{Data: status})
	return conn.Frontend().Flush()
}

// epoch is the origin of PostgreSQL timestamps.
var epoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// reached reports whether everything up to a position was received.
func (s *consumer) reached(at wal.LSN) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at.LSN >= at
}

// lag returns the counters ahead and again.
func (s *consumer) lag() (ahead, again int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ahead, s.again
}

// counts returns how often each row appears in the ledger.
func (s *consumer) counts() map[int]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[int]int{}
	for _, c := range s.received {
		for _, id := range c.rows {
			all[id]++
		}
	}
	return all
}
