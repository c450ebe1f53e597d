package clients

import (
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// load is a set of clients of the proxy. None of them has a timeout, so only the proxy can detach them from a server that has
// stopped responding.
type load struct {
	config  *pgx.ConnConfig
	stops   []func()
	lastID  atomic.Int64
	commits [2]atomic.Int64 // by writer

	mu           sync.Mutex
	sessions     []*session
	acknowledged []int64
}

// session is one connection through the proxy.
type session struct {
	server       string // the member's address
	inRecovery   bool
	began, ended time.Time // ended is zero while it is open
}

// startLoad starts the writers, and a client that is idle like a connection in a pool.
func startLoad(t *testing.T, m *initrig.Member, proxyHost string) *load {
	config, err := pgx.ParseConfig(fmt.Sprintf("host=%s port=%d dbname=postgres user=app password=secret sslmode=require",
		proxyHost, proxyPort))
	require.NoError(t, err)
	config.TLSConfig = &tls.Config{RootCAs: trustedCAs(t, m), ServerName: "localhost"} // as on the proxy's machine
	l := &load{config: config}
	l.startClient(t, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.WaitForNotification(ctx)
		return err
	})
	for writer := range l.commits {
		l.startClient(t, func(ctx context.Context, conn *pgx.Conn) error {
			id := l.lastID.Add(1)
			if _, err := conn.Exec(ctx, "INSERT INTO commits VALUES ($1)", id); err != nil {
				return err
			}
			l.mu.Lock()
			l.acknowledged = append(l.acknowledged, id)
			l.mu.Unlock()
			l.commits[writer].Add(1)
			rig.Sleep(ctx, 10*time.Millisecond)
			return nil
		})
	}
	return l
}

// startClient starts a client that repeats step, and reconnects after an error.
func (l *load) startClient(t *testing.T, step func(context.Context, *pgx.Conn) error) {
	l.stops = append(l.stops, repeat(t, 20*time.Millisecond, func(ctx context.Context) {
		conn, err := pgx.ConnectConfig(ctx, l.config)
		if err != nil {
			return
		}
		defer func() { _ = conn.Close(ctx) }()
		s := &session{}
		if conn.QueryRow(ctx, "SELECT host(inet_server_addr()), pg_is_in_recovery()").Scan(&s.server, &s.inRecovery) != nil {
			return
		}
		l.mu.Lock()
		s.began = time.Now()
		l.sessions = append(l.sessions, s)
		l.mu.Unlock()
		for err == nil {
			err = step(ctx, conn)
		}
		l.mu.Lock()
		s.ended = time.Now()
		l.mu.Unlock()
	}))
}

// awaitCommits waits until every writer has begun and committed another transaction.
func (l *load) awaitCommits(t *testing.T) {
	t.Helper()
	for writer := range l.commits {
		want := l.commits[writer].Load() + 2
		rig.Eventually(t, initrig.Timeout, "a commit through the proxy", func() bool { return l.commits[writer].Load() >= want })
	}
}

// sessionsSince returns the sessions that were open at or after a time. Those that are still open end now.
func (l *load) sessionsSince(since time.Time) (all []session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.sessions {
		one := *s
		if one.ended.IsZero() {
			one.ended = time.Now()
		}
		if !one.ended.Before(since) {
			all = append(all, one)
		}
	}
	return all
}

// isAttachedTo reports whether a client has an open session on a member.
func (l *load) isAttachedTo(m *initrig.Member) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.sessions, func(s *session) bool { return s.server == m.Host && s.ended.IsZero() })
}

// stop ends the load and returns the IDs of the acknowledged commits.
func (l *load) stop() []int64 {
	for _, stop := range l.stops {
		stop()
	}
	return l.acknowledged
}
