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

// logs is where the log goes and what of it, which a reload may change: level, form and folder. The file is opened
// again at each reload, so that it can be rotated.
type logs struct {
	standard io.Writer                 // without log.dir
	to       atomic.Pointer[io.Writer] // what the handlers write to, by way of Write
	level    slog.LevelVar
	json     atomic.Bool
	log      *slog.Logger // for all parts of the program
}

// newLogs opens the log.
func newLogs(c config.Log, standard io.Writer) (*logs, error) {
	l := &logs{standard: standard}
	take, err := l.prepare(c)
	if err != nil {
		return nil, err
	}
	take()
	l.log = logqueue.New(slog.New(&logHandler{newPlainLog(l, &l.level),
		slog.NewJSONHandler(l, &slog.HandlerOptions{Level: &l.level}), &l.json}))
	return l, nil
}

// prepare opens what the file asks for now; take puts it in the place of what there was, which the garbage collector
// closes when the last line is written.
func (l *logs) prepare(c config.Log) (take func(), err error) {
	to := l.standard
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

// close waits a moment for whoever reads the log.
func (l *logs) close() { logqueue.Flush(l.log, time.Second) }

// logHandler writes each record in the form that is in force when it comes.
type logHandler struct {
	slog.Handler // the plain form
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
