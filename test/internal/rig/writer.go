package rig

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// Writer inserts rows continuously on one session, reconnecting to the current primary as needed. It records which
// writes were acknowledged and when.
type Writer struct {
	t              testing.TB
	dsn            string
	connectTimeout time.Duration // connect timeout; allows for unreachable nodes
	cancel         context.CancelFunc
	done           sync.WaitGroup
	slow           atomic.Bool

	mu          sync.Mutex
	ackTimes    []time.Time
	ackedIDs    []int
	failedCount int
}

// DSN returns a connection string that selects the cluster's primary.
func (c *Cluster) DSN() string { return dsn(c.Nodes) }

func dsn(nodes []*Node) string {
	var hosts, ports []string
	for _, d := range nodes {
		hosts = append(hosts, d.Host)
		ports = append(ports, fmt.Sprint(d.PGPort))
	}
	return fmt.Sprintf("host=%s port=%s user=postgres password=super-secret dbname=postgres sslmode=disable target_session_attrs=read-write connect_timeout=1",
		strings.Join(hosts, ","), strings.Join(ports, ","))
}

// StartWriter starts a writer and waits until its writes succeed. The writer stops when the test ends.
func (c *Cluster) StartWriter() *Writer {
	c.T.Helper()
	return c.StartWriterOn(c.Nodes)
}

// StartWriterOn is like StartWriter but connects only to the given nodes.
func (c *Cluster) StartWriterOn(nodes []*Node) *Writer {
	c.T.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	w := &Writer{t: c.T, dsn: dsn(nodes), connectTimeout: time.Duration(len(nodes)+1) * time.Second,
		cancel: cancel}
	w.done.Go(func() { w.run(ctx) })
	c.T.Cleanup(w.Stop)
	Eventually(c.T, settleTimeout, "writes succeed", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.ackTimes) > 20
	})
	return w
}

// Slowly reduces the writer to at most ten writes per second, and returns it. It leaves the CPU to a long operation.
func (w *Writer) Slowly() *Writer {
	w.slow.Store(true)
	return w
}

// interval returns the time between two writes.
func (w *Writer) interval() time.Duration {
	if w.slow.Load() {
		return 100 * time.Millisecond
	}
	return time.Millisecond
}

func (w *Writer) run(ctx context.Context) {
	var conn *pgx.Conn
	for id := int(time.Now().UnixNano()); ctx.Err() == nil; id++ { // distinct from the IDs of earlier writers
		if conn == nil {
			call, cancel := context.WithTimeout(ctx, w.connectTimeout)
			c, err := pgx.Connect(call, w.dsn)
			cancel()
			if err != nil {
				Sleep(ctx, 5*w.interval())
				continue
			}
			conn = c
			_, _ = conn.Exec(ctx, "create table if not exists acked(id bigint primary key)")
		}
		call, cancel := context.WithTimeout(ctx, 2*time.Second)
		_, err := conn.Exec(call, fmt.Sprintf("insert into acked values (%d)", id))
		cancel()
		if err != nil {
			_ = conn.Close(context.Background())
			conn = nil
			w.mu.Lock()
			w.failedCount++
			w.mu.Unlock()
			continue
		}
		w.mu.Lock()
		w.ackTimes, w.ackedIDs = append(w.ackTimes, time.Now()), append(w.ackedIDs, id)
		w.mu.Unlock()
		Sleep(ctx, w.interval())
	}
	if conn != nil {
		_ = conn.Close(context.Background())
	}
}

// Sleep sleeps for d or until ctx is done.
func Sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// RandomDuration returns a random duration in [from, to).
func RandomDuration(rng *rand.Rand, from, to time.Duration) time.Duration {
	return from + time.Duration(rng.Int64N(int64(to-from)))
}

// Stop stops the writer. It may be called more than once.
func (w *Writer) Stop() {
	w.cancel()
	w.done.Wait()
}

// Failures counts the writes that were sent and not acknowledged.
func (w *Writer) Failures() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failedCount
}

// AwaitLongestOutage waits until writes succeed again and returns the longest period without an acknowledgement after
// since.
func (w *Writer) AwaitLongestOutage(since time.Time, within time.Duration) time.Duration {
	w.t.Helper()
	called := time.Now()
	Eventually(w.t, within, "writes succeed again", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		n := len(w.ackTimes)
		return n > 20 && w.ackTimes[n-20].After(called)
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	var longest time.Duration
	for i := 1; i < len(w.ackTimes); i++ {
		if w.ackTimes[i].After(since) {
			longest = max(longest, w.ackTimes[i].Sub(w.ackTimes[i-1]))
		}
	}
	return longest
}

// LostWrites counts acknowledged writes that the primary does not have.
func (w *Writer) LostWrites() int {
	w.t.Helper()
	w.mu.Lock()
	acked := slices.Clone(w.ackedIDs)
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	var conn *pgx.Conn
	Eventually(w.t, settleTimeout, "the primary accepts a connection", func() (ok bool) {
		var err error
		conn, err = pgx.Connect(ctx, w.dsn)
		return err == nil
	})
	defer conn.Close(ctx)
	rows, err := conn.Query(ctx, "select id from acked")
	require.NoError(w.t, err)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[int])
	require.NoError(w.t, err)
	have := map[int]bool{}
	for _, id := range ids {
		have[id] = true
	}
	lost := 0
	for _, id := range acked {
		if !have[id] {
			lost++
		}
	}
	return lost
}

// FirstAckAt returns the time of the first acknowledgement.
func (w *Writer) FirstAckAt() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ackTimes[0]
}

// Gap is the interval between two consecutive acknowledgements.
type Gap struct{ From, To time.Time }

// String formats the gap's duration.
func (g Gap) String() string { return g.To.Sub(g.From).Round(time.Millisecond).String() }

// Gaps returns the gaps longer than least.
func (w *Writer) Gaps(least time.Duration) []Gap {
	w.mu.Lock()
	defer w.mu.Unlock()
	var all []Gap
	for i := 1; i < len(w.ackTimes); i++ {
		if w.ackTimes[i].Sub(w.ackTimes[i-1]) > least {
			all = append(all, Gap{w.ackTimes[i-1], w.ackTimes[i]})
		}
	}
	return all
}

// AckedCount counts the acknowledged writes.
func (w *Writer) AckedCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.ackTimes)
}
