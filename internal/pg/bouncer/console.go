// Package bouncer controls one PgBouncer through its admin console.
package bouncer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// ResponseTimeout applies to commands that normally return immediately.
const ResponseTimeout = time.Second

// Console is a connection to PgBouncer's admin console, which supports only the simple query protocol. It is hijacked
// from pgconn.PgConn, which would send a cancel request for a slow command; PgBouncer treats that as RESUME.
type Console struct {
	frontend          *pgproto3.Frontend
	conn              net.Conn
	stopCloseOnCancel func() bool // detaches the connection from its context
}

// Open logs in within timeout. The connection is closed when ctx is done.
func Open(ctx context.Context, c *pgconn.Config, timeout time.Duration) (*Console, error) {
	login, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := pgconn.ConnectConfig(login, c)
	switch {
	case err == nil:
	case ctx.Err() == nil && login.Err() != nil:
		return nil, fmt.Errorf("login timed out after %v", timeout.Round(time.Millisecond))
	default: // the error has one line per address and TLS mode; the last is enough
		text := err.Error()
		return nil, errors.New(strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:]))
	}
	h, err := conn.Hijack()
	if err != nil {
		return nil, err
	}
	return &Console{h.Frontend, h.Conn, context.AfterFunc(ctx, func() { _ = h.Conn.Close() })}, nil
}

// Close ends the session.
func (c *Console) Close() {
	c.stopCloseOnCancel()
	c.frontend.Send(&pgproto3.Terminate{})
	_ = c.frontend.Flush()
	_ = c.conn.Close()
}

// Query sends a command and returns the result rows, keyed by column name.
func (c *Console) Query(text string, timeout time.Duration) ([]map[string]string, error) {
	if err := c.send(text); err != nil {
		return nil, err
	}
	rows, err := c.receive(timeout)
	if err != nil {
		return nil, fmt.Errorf("admin console command %s: %w", text, err)
	}
	return rows, nil
}

func (c *Console) send(text string) error {
	c.frontend.Send(&pgproto3.Query{String: text})
	return c.frontend.Flush()
}

// receive waits for the result of the last command. After a timeout (os.ErrDeadlineExceeded) it may be called again.
func (c *Console) receive(timeout time.Duration) (rows []map[string]string, err error) {
	if err := c.conn.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}
	var names []string
	for {
		m, recvErr := c.frontend.Receive()
		if recvErr != nil {
			return nil, recvErr
		}
		switch m := m.(type) {
		case *pgproto3.RowDescription:
			for _, f := range m.Fields {
				names = append(names, string(f.Name))
			}
		case *pgproto3.DataRow:
			row := map[string]string{}
			for i := range min(len(names), len(m.Values)) {
				row[names[i]] = string(m.Values[i])
			}
			rows = append(rows, row)
		case *pgproto3.ErrorResponse:
			err = errors.New(m.Message)
		case *pgproto3.ReadyForQuery:
			return rows, err
		}
	}
}

// serverConnCounts counts a pooler's server connections.
type serverConnCounts struct {
	logins       int // in progress
	transactions int
	sessions     int // in session pooling mode, active or idle
}

func (c *Console) countServerConns(timeout time.Duration) (t serverConnCounts, err error) {
	pools, err := c.Query("SHOW POOLS", timeout)
	for _, p := range pools {
		count := func(name string) int { n, _ := strconv.Atoi(p[name]); return n }
		t.logins += count("sv_login")
		if p["pool_mode"] == "session" {
			t.sessions += count("sv_active")
		} else {
			t.transactions += count("sv_active") + count("sv_tested")
		}
	}
	return t, err
}

// awaitLogins waits until the pooler has no server login in progress, or until the deadline.
func (c *Console) awaitLogins(deadline time.Time) error {
	for {
		t, err := c.countServerConns(ResponseTimeout)
		if err != nil || t.logins == 0 || time.Now().After(deadline) {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// IsPaused reports whether the pooler is paused. It fails on PgBouncer before 1.19.
func (c *Console) IsPaused() (bool, error) {
	state, err := c.Query("SHOW STATE", ResponseTimeout)
	return slices.ContainsFunc(state, func(row map[string]string) bool {
		return row["key"] == "paused" && row["value"] == "yes"
	}), err
}

// Resume resumes the pooler and reports whether it was paused. If it was not, PgBouncer logs an error.
func (c *Console) Resume() (wasPaused bool, err error) {
	_, err = c.Query("RESUME", ResponseTimeout)
	if err != nil && strings.Contains(err.Error(), "not paused") {
		return false, nil
	}
	return err == nil, err
}
