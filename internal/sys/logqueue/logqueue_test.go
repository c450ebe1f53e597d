package logqueue_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/sys/logqueue"
)

// stallingHandler blocks until unblock is closed.
type stallingHandler struct {
	slog.Handler
	handlerState *handlerState
}

type handlerState struct {
	unblock chan struct{} // nil: do not block
	lines   []slog.Record
	panic   bool
}

func (r stallingHandler) Handle(ctx context.Context, record slog.Record) error {
	if r.handlerState.unblock != nil {
		<-r.handlerState.unblock
	}
	if r.handlerState.panic {
		panic("a handler")
	}
	r.handlerState.lines = append(r.handlerState.lines, record)
	return r.Handler.Handle(ctx, record)
}

func (r stallingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return stallingHandler{r.Handler.WithAttrs(attrs), r.handlerState}
}

func newLogger() (*slog.Logger, *handlerState, *bytes.Buffer) {
	text, s := &bytes.Buffer{}, &handlerState{}
	return logqueue.New(slog.New(stallingHandler{slog.NewTextHandler(text, nil), s})), s, text
}

// A record is written before the call returns, so the process may exit right after it.
func TestWritesSynchronously(t *testing.T) {
	log, _, text := newLogger()
	for range 1000 {
		text.Reset()
		log.With("member", "pg1").Info("fencing PostgreSQL")
		require.Contains(t, text.String(), `msg="fencing PostgreSQL" member=pg1`)
	}
}

// A stalled handler delays only the first caller, briefly. Buffered records keep their order and timestamps.
func TestStalledHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, s, text := newLogger()
		s.unblock = make(chan struct{})
		began := time.Now()
		log.Info("line 0")
		require.LessOrEqual(t, time.Since(began), 100*time.Millisecond)
		second := time.Now()
		for i := range 100 {
			log.Info("line", "n", i+1)
		}
		require.Zero(t, time.Since(second))
		<-time.After(time.Minute)
		require.True(t, logqueue.Stalled(log))
		logqueue.Flush(log, time.Second)
		require.Equal(t, time.Minute+time.Second, time.Since(second))
		require.Empty(t, text.String())
		close(s.unblock)
		logqueue.Flush(log, time.Second)
		require.Equal(t, time.Minute+time.Second, time.Since(second))
		require.Len(t, s.lines, 101)
		require.Equal(t, began, s.lines[0].Time.Local())
		require.Equal(t, second, s.lines[100].Time.Local())
		require.True(t, strings.HasSuffix(text.String(), "n=99\n"+lineAt(second)+" n=100\n"), text.String())
		synctest.Wait()
		require.False(t, logqueue.Stalled(log))
		s.unblock = nil
		log.Info("again")
		require.Len(t, s.lines, 102, "written at once again")
	})
}

func lineAt(at time.Time) string {
	return "time=" + at.Format("2006-01-02T15:04:05.000Z07:00") + " level=INFO msg=line"
}

// Dropped records are counted and reported when the handler recovers.
func TestLostLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, s, text := newLogger()
		s.unblock = make(chan struct{})
		var all sync.WaitGroup
		for range 10 {
			all.Go(func() {
				for range 1000 {
					log.Info("line")
				}
			})
		}
		all.Wait()
		close(s.unblock)
		synctest.Wait()
		require.Len(t, s.lines, 4098)
		require.Contains(t, text.String(), "lines=5903\n")
	})
}

// A panicking handler loses records but does not crash the process.
func TestHandlerThatPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, s, text := newLogger()
		s.panic = true
		log.Info("one")
		log.Info("two")
		synctest.Wait()
		s.panic = false
		log.Info("three")
		synctest.Wait()
		require.NotContains(t, text.String(), "one")
		require.Contains(t, text.String(), "three")
	})
}

// Wrapping a logger again reuses its queue.
func TestNewIsIdempotent(t *testing.T) {
	log, _, _ := newLogger()
	require.Same(t, log, logqueue.New(log))
	derived := log.With("a", 1).WithGroup("b")
	require.Same(t, derived, logqueue.New(derived))
	logqueue.New(nil).Info("discarded")
	logqueue.Flush(logqueue.New(nil), time.Hour)
	require.False(t, logqueue.Stalled(logqueue.New(nil)))
}
