// Package logqueue decouples logging from the log's consumer. The consumer can stall (a pipe, a container's log driver,
// a full disk, a network handler), and a blocked HA loop would lose the lease of a healthy primary.
package logqueue

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

const (
	writeTimeout     = 50 * time.Millisecond // how long a caller waits for its record to be written
	maxQueuedRecords = 4096                  // records buffered while the handler is stalled
	stallThreshold   = 10 * time.Second      // a handler that takes longer for one record is reported as stuck
)

// New returns a logger that passes records to the handler of l in a separate goroutine. While the handler keeps up,
// each record is written before the logging call returns, so none is lost if the process exits. When the handler
// stalls, records are buffered with their order and timestamps. Records that overflow the buffer are dropped, and their
// number is logged later.
//
// If l is nil, the logger discards everything. If l was returned by New, or derived from such a logger, it is returned
// unchanged.
func New(l *slog.Logger) *slog.Logger {
	if l == nil {
		return slog.New(slog.DiscardHandler)
	}
	if _, ok := l.Handler().(*handler); ok {
		return l
	}
	return slog.New(&handler{l.Handler(), &queue{}})
}

// Flush waits up to timeout until a logger returned by New has written all queued records.
func Flush(l *slog.Logger, timeout time.Duration) {
	h, ok := l.Handler().(*handler)
	if !ok {
		return
	}
	h.queue.mu.Lock()
	last := h.queue.newestWritten
	h.queue.mu.Unlock()
	if last != nil {
		osproc.ClosedWithin(last, timeout)
	}
}

// Stalled reports whether the handler behind a logger returned by New has been blocked for more than 10 seconds.
func Stalled(l *slog.Logger) bool {
	h, ok := l.Handler().(*handler)
	if !ok {
		return false
	}
	h.queue.mu.Lock()
	defer h.queue.mu.Unlock()
	return h.queue.draining && time.Since(h.queue.writeStartedAt) > stallThreshold
}

// handler queues records for the embedded Handler, which also decides which levels are enabled.
type handler struct {
	slog.Handler
	queue *queue
}

// WithAttrs implements slog.Handler.
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &handler{h.Handler.WithAttrs(attrs), h.queue}
}

// WithGroup implements slog.Handler.
func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{h.Handler.WithGroup(name), h.queue}
}

// Handle implements slog.Handler. It never returns an error.
func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	l := entry{context.WithoutCancel(ctx), h.Handler, r.Clone(), make(chan struct{})}
	if h.queue.add(l) && !osproc.ClosedWithin(l.written, writeTimeout) {
		h.queue.markSlow()
	}
	return nil
}

// entry is a queued record.
type entry struct {
	ctx     context.Context // handlers take values from it
	handler slog.Handler
	record  slog.Record
	written chan struct{}
}

// queue is shared by a logger and the loggers derived from it.
type queue struct {
	mu             sync.Mutex
	entries        []entry
	newestWritten  chan struct{} // the written channel of the newest entry
	draining       bool          // a goroutine is draining the queue
	writeStartedAt time.Time     // when it started on the current entry
	handlerSlow    bool          // callers do not wait until the queue has drained
	droppedCount   int
}

// add queues an entry and reports whether the caller should wait for it.
func (q *queue) add(l entry) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) >= maxQueuedRecords {
		q.droppedCount++
		return false
	}
	q.entries, q.newestWritten = append(q.entries, l), l.written
	if !q.draining {
		q.draining, q.writeStartedAt = true, time.Now()
		go q.drain()
	}
	return !q.handlerSlow
}

// markSlow stops callers from waiting until the queue has drained.
func (q *queue) markSlow() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.handlerSlow = q.draining
}

// drain passes the queued records to their handlers until none is left, and then logs how many were dropped.
func (q *queue) drain() {
	for l, ok := q.next(); ok; l, ok = q.next() {
		written := l.write()
		if dropped := q.takeDroppedCount(written); dropped > 0 {
			r := slog.NewRecord(time.Now(), slog.LevelWarn,
				"dropped log messages because the log output was blocked", 0)
			r.Add("lines", dropped)
			entry{l.ctx, l.handler, r, make(chan struct{})}.write()
		}
	}
}

func (q *queue) next() (entry, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) == 0 {
		q.entries, q.draining, q.handlerSlow = nil, false, false
		return entry{}, false
	}
	l := q.entries[0]
	q.entries, q.writeStartedAt = q.entries[1:], time.Now()
	return l, true
}

// takeDroppedCount counts a failed write. Once the queue is empty, it returns and resets the number of dropped records.
func (q *queue) takeDroppedCount(written bool) (dropped int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !written {
		q.droppedCount++
	}
	if len(q.entries) == 0 {
		dropped, q.droppedCount = q.droppedCount, 0
	}
	return dropped
}

// write reports whether the handler returned normally. A panic loses the record but does not crash the process.
func (l entry) write() (ok bool) {
	defer close(l.written)
	defer func() { _ = recover() }()
	_ = l.handler.Handle(l.ctx, l.record)
	return true
}
