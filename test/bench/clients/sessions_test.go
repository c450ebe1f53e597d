package clients

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// allowConnections returns the options of init for a cluster that accepts count sessions in addition to the usual ones.
func allowConnections(count int) []string {
	return []string{"--set", fmt.Sprintf("postgresql.parameters.max_connections=%d", count+100)}
}

// idleSessions are sessions that have run a query, which pgx prepares, and have each set work_mem to a value of their own.
// PostgreSQL needs about 2 MB for each of them.
type idleSessions struct {
	*cluster
	config *pgx.ConnConfig
	conns  []*pgx.Conn
}

// firstWorkMemKB is the work_mem of the first idle session. It exceeds the cluster's, so a session that lost its setting differs.
const firstWorkMemKB = 100000

// openIdleSessions opens sessions that last until close is called or the benchmark ends.
func (c *cluster) openIdleSessions(r route, count int) *idleSessions {
	config, err := pgx.ParseConfig(c.routeConnInfo(r))
	require.NoError(c.b, err)
	s := &idleSessions{c, config, make([]*pgx.Conn, count)}
	c.b.Cleanup(s.close)
	s.each(func(ctx context.Context, i int) (err error) {
		if s.conns[i], err = pgx.ConnectConfig(ctx, config); err != nil {
			return err
		}
		if _, err = s.conns[i].Exec(ctx, fmt.Sprintf("SET work_mem = %d", firstWorkMemKB+i)); err != nil {
			return err
		}
		return s.verify(ctx, i)
	})
	return s
}

// requireIntact requires that every session is on a primary, and still has its setting and its prepared statement.
func (s *idleSessions) requireIntact() { s.each(s.verify) }

func (s *idleSessions) verify(ctx context.Context, i int) error {
	var workMem int64
	var standby bool
	err := s.conns[i].QueryRow(ctx, "SELECT pg_size_bytes(current_setting('work_mem')) / 1024, pg_is_in_recovery()").Scan(&workMem, &standby)
	if want := int64(firstWorkMemKB + i); err == nil && (workMem != want || standby) {
		return fmt.Errorf("work_mem is %d kB and pg_is_in_recovery() is %t, expected %d kB on a primary", workMem, standby, want)
	}
	return err
}

// each calls do with the index of every session, and requires success. It runs only a few calls at once, so as not to overload the cluster.
func (s *idleSessions) each(do func(ctx context.Context, i int) error) {
	ctx, cancel := context.WithTimeout(s.b.Context(), 5*initrig.Timeout)
	defer cancel()
	var errs [4]error
	var workers sync.WaitGroup
	for w := range errs {
		workers.Go(func() {
			for i := w; i < len(s.conns) && errs[w] == nil; i += len(errs) {
				if err := do(ctx, i); err != nil {
					errs[w] = fmt.Errorf("idle session %d: %w", i+1, err)
				}
			}
		})
	}
	workers.Wait()
	require.NoError(s.b, errors.Join(errs[:]...))
}

func (s *idleSessions) close() {
	for _, conn := range s.conns {
		if conn != nil {
			_ = conn.Close(context.Background())
		}
	}
}
