package pgbouncer_test

import (
	"context"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) { os.Exit(postgrestest.Main(m)) }

// server implements as much of PostgreSQL as a pooler needs. Logins block while loginGate is locked.
type server struct {
	net.Listener
	loginGate sync.RWMutex
	logins    atomic.Int32
}

func serve(t *testing.T) *server {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	s := &server{Listener: l}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go s.session(conn)
		}
	}()
	return s
}

// awaitLogin calls f and waits until a pooler has started a login.
func (s *server) awaitLogin(t *testing.T, f func() <-chan response) <-chan response {
	t.Helper()
	before := s.logins.Load()
	a := f()
	require.Eventually(t, func() bool { return s.logins.Load() > before }, time.Minute, time.Millisecond)
	return a
}

func (s *server) session(conn net.Conn) {
	defer func() { _ = conn.Close() }()
	b := pgproto3.NewBackend(conn, conn)
	for {
		m, err := b.ReceiveStartupMessage()
		if err != nil {
			return
		}
		if _, ok := m.(*pgproto3.StartupMessage); ok {
			break
		}
		_, _ = conn.Write([]byte("N"))
	}
	s.logins.Add(1)
	s.loginGate.RLock()
	b.Send(&pgproto3.AuthenticationOk{})
	s.loginGate.RUnlock()
	for name, value := range map[string]string{"server_version": "15.0", "client_encoding": "UTF8",
		"standard_conforming_strings": "on", "integer_datetimes": "on"} {
		b.Send(&pgproto3.ParameterStatus{Name: name, Value: value})
	}
	b.Send(&pgproto3.BackendKeyData{ProcessID: 1, SecretKey: []byte{0, 0, 0, 1}})
	status := byte('I')
	for b.Send(&pgproto3.ReadyForQuery{TxStatus: status}); b.Flush() == nil; {
		m, err := b.Receive()
		if err != nil {
			return
		}
		q, ok := m.(*pgproto3.Query)
		if !ok {
			return
		}
		switch q.String {
		case "BEGIN":
			status = 'T'
		case "COMMIT":
			status = 'I'
		}
		b.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 0")})
		b.Send(&pgproto3.ReadyForQuery{TxStatus: status})
	}
}

// client is a client connection to a pooler.
type client struct {
	t *testing.T
	*pgconn.PgConn
}

func dial(t *testing.T, dsn string) client {
	t.Helper()
	conn, err := pgconn.Connect(t.Context(), dsn)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return client{t, conn}
}

func (c client) must(text string) {
	c.t.Helper()
	require.NoError(c.t, c.do(text))
}

func (c client) do(text string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	return c.Exec(ctx, text).Close()
}

// ask runs a query in the background and reports its result and completion time.
func (c client) ask() <-chan response {
	got := make(chan response, 1)
	go func() { err := c.do("SELECT"); got <- response{err, time.Now()} }()
	return got
}

type response struct {
	err error
	at  time.Time
}
