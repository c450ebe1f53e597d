package daemon

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/logqueue"
)

// logs is the daemon's log. A reload can change its level, format and directory, and reopens the file so that it can be
// rotated.
type logs struct {
	fallback io.Writer                 // used if log.dir is not set
	to       atomic.Pointer[io.Writer] // the current destination of Write
	level    slog.LevelVar
	json     atomic.Bool
	log      *slog.Logger // shared by all components
}

// newLogs opens the log.
func newLogs(c config.Log, fallback io.Writer) (*logs, error) {
	l := &logs{fallback: fallback}
	apply, err := l.prepare(c)
	if err != nil {
		return nil, err
	}
	apply()
	l.log = logqueue.New(slog.New(&logHandler{newPlainLog(l, &l.level),
		slog.NewJSONHandler(l, &slog.HandlerOptions{Level: &l.level}), &l.json}))
	return l, nil
}

// prepare opens the log file. Calling apply switches to it and sets the level and format. The garbage collector closes
// the previous file after the last write.
func (l *logs) prepare(c config.Log) (apply func(), err error) {
	to := l.fallback
	if c.Dir != "" {
		to, err = os.OpenFile(filepath.Join(c.Dir, "pgregent.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
		if err != nil {
			return nil, fmt.Errorf("log.dir: %w", err)
		}
	}
	return func() {
		l.to.Store(&to)
		l.level.Set(c.Level)
		l.json.Store(c.JSON)
	}, nil
}

// Write implements io.Writer for the handlers.
func (l *logs) Write(b []byte) (int, error) { return (*l.to.Load()).Write(b) }

// close flushes the log, waiting at most a second.
func (l *logs) close() { logqueue.Flush(l.log, time.Second) }

// logHandler writes each record in the format currently in effect.
type logHandler struct {
	slog.Handler // the plain format
	json         slog.Handler
	isJSON       *atomic.Bool
}

// Handle implements slog.Handler.
func (h *logHandler) Handle(ctx context.Context, r slog.Record) error {
	if h.isJSON.Load() {
		return h.json.Handle(ctx, r)
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h *logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &logHandler{h.Handler.WithAttrs(attrs), h.json.WithAttrs(attrs), h.isJSON}
}

// WithGroup implements slog.Handler.
func (h *logHandler) WithGroup(name string) slog.Handler {
	return &logHandler{h.Handler.WithGroup(name), h.json.WithGroup(name), h.isJSON}
}
