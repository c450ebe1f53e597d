package lab

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// Writer inserts rows continuously on one session, reconnecting to the current primary as needed. It records which
// writes were acknowledged and when.
type Writer struct {
	dial                      Dial
	table                     string
	writeInterval, retryDelay time.Duration
	cancel                    context.CancelFunc
	done                      sync.WaitGroup

	mu       sync.Mutex
	ackTimes []time.Time
	ackedIDs []int
}

// Dial opens a session on the server that accepts writes.
type Dial func(context.Context) (*pgx.Conn, error)

// StartWriter creates the table if needed and appends rows until Stop is called. It waits for pace after a successful
// write and for again after a failed one.
func StartWriter(ctx context.Context, dial Dial, table string, pace, again time.Duration) (*Writer, error) {
	conn, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	_, err = conn.Exec(ctx, "create table if not exists "+table+" (id bigint primary key)")
	last := 0
	if err == nil {
		err = conn.QueryRow(ctx, "select coalesce(max(id), 0) from "+table).Scan(&last)
	}
	if err := errors.Join(err, conn.Close(ctx)); err != nil {
		return nil, err
	}
	run, cancel := context.WithCancel(context.Background())
	w := &Writer{dial: dial, table: table, writeInterval: pace, retryDelay: again, cancel: cancel}
	w.done.Go(func() { w.run(run, last) })
	return w, nil
}

func (w *Writer) run(ctx context.Context, id int) {
	var conn *pgx.Conn
	for ctx.Err() == nil {
		id++
		call, cancel := context.WithTimeout(ctx, 2*time.Second)
		var err error
		if conn == nil {
			conn, err = w.dial(call)
		}
		if err == nil {
			_, err = conn.Exec(call, fmt.Sprintf("insert into %s values (%d)", w.table, id))
		}
		cancel()
		if err != nil {
			if conn != nil {
				_ = conn.Close(context.Background())
				conn = nil
			}
			Sleep(ctx, w.retryDelay)
			continue
		}
		w.mu.Lock()
		w.ackTimes, w.ackedIDs = append(w.ackTimes, time.Now()), append(w.ackedIDs, id)
		w.mu.Unlock()
		Sleep(ctx, w.writeInterval)
	}
	if conn != nil {
		_ = conn.Close(context.Background())
	}
}

// Stop stops the writer and waits for it to finish.
func (w *Writer) Stop() {
	w.cancel()
	w.done.Wait()
}

// AckTimes returns the times of all acknowledgements, oldest first. The caller must not modify the slice.
func (w *Writer) AckTimes() []time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ackTimes[:len(w.ackTimes):len(w.ackTimes)]
}

// HasResumed reports whether enough writes were acknowledged after since to consider an outage over.
func (w *Writer) HasResumed(since time.Time) bool {
	acks := w.AckTimes()
	n := len(acks)
	return n > 20 && acks[n-20].After(since)
}

// LostWrites counts acknowledged writes that the primary does not have.
func (w *Writer) LostWrites(ctx context.Context) (int, error) {
	w.mu.Lock()
	acked := append([]int(nil), w.ackedIDs...)
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	conn, err := w.dial(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close(ctx)
	rows, err := conn.Query(ctx, "select id from "+w.table)
	if err != nil {
		return 0, err
	}
	ids, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		return 0, err
	}
	have := make(map[int]bool, len(ids))
	for _, id := range ids {
		have[id] = true
	}
	lost := 0
	for _, id := range acked {
		if !have[id] {
			lost++
		}
	}
	return lost, nil
}

// Sleep sleeps for d or until ctx is done.
func Sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
