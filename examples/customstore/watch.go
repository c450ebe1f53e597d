package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// Watch implements dcs.Store. It uses a dedicated connection and a goroutine that exits when ctx is done. It signals
// changes to any key.
func (s *Store) Watch(ctx context.Context, _ ...string) (<-chan struct{}, error) {
	if err := s.pool.checkOpen(); err != nil {
		return nil, err
	}
	conn, err := listen(ctx, s.pool.config)
	if err != nil {
		return nil, err
	}
	ch := make(chan struct{}, 1)
	go func() {
		defer close(ch)
		for ctx.Err() == nil {
			if conn != nil {
				forwardNotifications(ctx, conn, ch)
			}
			if conn, err = listen(ctx, s.pool.config); err != nil {
				sleep(ctx, heartbeatInterval/2)
				continue
			}
			wake(ch) // changes may have been missed
		}
		if conn != nil {
			closeAbruptly(conn)
		}
	}()
	return ch, nil
}

// heartbeatInterval is the interval at which a watch checks its connection and expires sessions. The check times out after two
// intervals.
const heartbeatInterval = 500 * time.Millisecond

// listen opens a connection that receives change notifications.
func listen(ctx context.Context, config *pgx.ConnConfig) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 4*heartbeatInterval)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Exec(ctx, "LISTEN pgregent_store"); err != nil {
		closeAbruptly(conn)
		return nil, err
	}
	return conn, nil
}

// forwardNotifications forwards notifications to ch until ctx is done or the connection fails, and then closes the
// connection.
func forwardNotifications(ctx context.Context, conn *pgx.Conn, ch chan<- struct{}) {
	defer closeAbruptly(conn)
	for {
		waitCtx, cancel := context.WithTimeout(ctx, heartbeatInterval)
		_, err := conn.WaitForNotification(waitCtx)
		cancel()
		switch {
		case err == nil:
			wake(ch)
		case ctx.Err() != nil || conn.IsClosed():
			return
		default: // idle: check the connection
			alive, cancel := context.WithTimeout(ctx, 2*heartbeatInterval)
			_, err := conn.Exec(alive, "SELECT pgregent_store.expire()")
			cancel()
			if err != nil {
				return
			}
		}
	}
}

// wake signals ch without blocking.
func wake(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}
