package rig

import (
	"context"
	"errors"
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
	t       testing.TB // nil after StartWriter, whose callers use only the methods that cannot fail a test
	options WriterOptions
	cancel  context.CancelFunc
	done    sync.WaitGroup
	slow    atomic.Bool

	mu          sync.Mutex
	ackTimes    []time.Time
	ackedIDs    []int
	failedCount int
}

// WriterOptions configures a Writer.
type WriterOptions struct {
	Dial        func(context.Context) (*pgx.Conn, error) // opens a session on the server that accepts writes
	DialTimeout time.Duration
	Table       string

	// The delays after a successful write, a failed write and a failed dial.
	Interval, WriteRetryDelay, DialRetryDelay time.Duration
}

// StartWriter creates the table if needed and appends rows until Stop is called. It is for programs; tests call
// [Cluster.StartWriter].
func StartWriter(ctx context.Context, o WriterOptions) (*Writer, error) {
	conn, err := o.Dial(ctx)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(createTable(ctx, conn, o.Table), conn.Close(ctx)); err != nil {
		return nil, err
	}
	return startWriter(nil, o), nil
}

func createTable(ctx context.Context, conn *pgx.Conn, name string) error {
	_, err := conn.Exec(ctx, "create table if not exists "+name+"(id bigint primary key)")
	return err
}

func startWriter(t testing.TB, o WriterOptions) *Writer {
	ctx, cancel := context.WithCancel(context.Background())
	w := &Writer{t: t, options: o, cancel: cancel}
	w.done.Go(func() { w.run(ctx) })
	return w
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
	connInfo := dsn(nodes)
	w := startWriter(c.T, WriterOptions{
		Dial:        func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, connInfo) },
		DialTimeout: time.Duration(len(nodes)+1) * time.Second, // allows for unreachable nodes
		Table:       "acked", Interval: time.Millisecond, DialRetryDelay: 5 * time.Millisecond,
	})
	c.T.Cleanup(w.Stop)
	Eventually(c.T, settleTimeout, "writes succeed", func() bool { return w.AckedCount() > 20 })
	return w
}

// Slowly reduces the writer to at most ten writes per second, and returns it. It leaves the CPU to a long operation.
func (w *Writer) Slowly() *Writer {
	w.slow.Store(true)
	return w
}

// pause sleeps for d, or a hundred times as long after Slowly.
func (w *Writer) pause(ctx context.Context, d time.Duration) {
	if w.slow.Load() {
		d *= 100
	}
	Sleep(ctx, d)
}

func (w *Writer) run(ctx context.Context) {
	var conn *pgx.Conn
	for id := int(time.Now().UnixNano()); ctx.Err() == nil; id++ { // distinct from the IDs of earlier writers
		if conn == nil {
			call, cancel := context.WithTimeout(ctx, w.options.DialTimeout)
			c, err := w.options.Dial(call)
			cancel()
			if err != nil {
				w.pause(ctx, w.options.DialRetryDelay)
				continue
			}
			conn = c
			if w.t != nil { // A test may start its writer before there is a primary, or lose the table.
				_ = createTable(ctx, conn, w.options.Table)
			}
		}
		call, cancel := context.WithTimeout(ctx, 2*time.Second)
		_, err := conn.Exec(call, fmt.Sprintf("insert into %s values (%d)", w.options.Table, id))
		cancel()
		if err != nil {
			_ = conn.Close(context.Background())
			conn = nil
			w.mu.Lock()
			w.failedCount++
			w.mu.Unlock()
			w.pause(ctx, w.options.WriteRetryDelay)
			continue
		}
		w.mu.Lock()
		w.ackTimes, w.ackedIDs = append(w.ackTimes, time.Now()), append(w.ackedIDs, id)
		w.mu.Unlock()
		w.pause(ctx, w.options.Interval)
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
	Eventually(w.t, within, "writes succeed again", func() bool { return w.HasResumed(called) })
	from, to := w.LongestGap(since)
	return to.Sub(from)
}

// HasResumed reports whether enough writes were acknowledged after since to consider an outage over.
func (w *Writer) HasResumed(since time.Time) bool {
	acks := w.AckTimes()
	n := len(acks)
	return n > 20 && acks[n-20].After(since)
}

// LongestGap returns the longest interval between two acknowledgements that ended after since.
func (w *Writer) LongestGap(since time.Time) (from, to time.Time) {
	acks := w.AckTimes()
	for i := 1; i < len(acks); i++ {
		if acks[i].After(since) && acks[i].Sub(acks[i-1]) > to.Sub(from) {
			from, to = acks[i-1], acks[i]
		}
	}
	return from, to
}

// AckTimes returns the times of all acknowledgements, oldest first. The caller must not modify the slice.
func (w *Writer) AckTimes() []time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clip(w.ackTimes)
}

// LostWrites is like CountLostWrites, but waits for the primary.
func (w *Writer) LostWrites() int {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	var lost int
	var err error
	Eventually(w.t, settleTimeout, "the primary accepts a connection", func() bool {
		lost, err = w.CountLostWrites(ctx)
		return !errors.Is(err, errDial)
	})
	require.NoError(w.t, err)
	return lost
}

var errDial = errors.New("connect to the primary")

// CountLostWrites counts acknowledged writes that the primary does not have.
func (w *Writer) CountLostWrites(ctx context.Context) (int, error) {
	w.mu.Lock()
	acked := slices.Clone(w.ackedIDs)
	w.mu.Unlock()
	conn, err := w.options.Dial(ctx)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", errDial, err)
	}
	defer conn.Close(ctx)
	rows, err := conn.Query(ctx, "select id from "+w.options.Table)
	if err != nil {
		return 0, err
	}
	ids, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		return 0, err
	}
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
	return lost, nil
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
