package daemon

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
)

// levelCritical is Patroni's CRITICAL level, for fatal errors.
const levelCritical = slog.LevelError + 4

// plainLog is a slog.Handler that writes Patroni's default log.format, "2026-12-18 21:50:03,123 INFO: message", so that
// existing log monitoring keeps working. Attributes follow the message as key=value.
type plainLog struct {
	out   *plainOut
	attrs slog.Handler // formats the attributes into out.line
	level slog.Leveler
}

// plainOut is shared by a handler and those derived from it, so that lines are not interleaved.
type plainOut struct {
	mu   sync.Mutex
	to   io.Writer
	line bytes.Buffer
}

func newPlainLog(to io.Writer, level slog.Leveler) slog.Handler {
	out := &plainOut{to: to}
	attrs := slog.NewTextHandler(&out.line, &slog.HandlerOptions{Level: level,
		ReplaceAttr: func(groups []string, a slog.Attr) slog.Attr {
			if len(groups) == 0 && (a.Key == slog.TimeKey || a.Key == slog.LevelKey || a.Key == slog.MessageKey) {
				return slog.Attr{} // Handle writes these itself
			}
			return a
		}})
	return &plainLog{out, attrs, level}
}

func (h *plainLog) Enabled(_ context.Context, level slog.Level) bool { return level >= h.level.Level() }

func (h *plainLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &plainLog{h.out, h.attrs.WithAttrs(attrs), h.level}
}

func (h *plainLog) WithGroup(name string) slog.Handler {
	return &plainLog{h.out, h.attrs.WithGroup(name), h.level}
}

func (h *plainLog) Handle(ctx context.Context, r slog.Record) error {
	h.out.mu.Lock()
	defer h.out.mu.Unlock()
	line := &h.out.line
	line.Reset()
	line.WriteString(r.Time.Format("2006-01-02 15:04:05,000 "))
	line.WriteString(levelName(r.Level))
	line.WriteString(": ")
	// Escape newlines, as in PostgreSQL's messages, so that they do not look like separate records.
	line.Write(bytes.ReplaceAll([]byte(r.Message), []byte("\n"), []byte(`\n`)))
	line.WriteByte(' ')
	if err := h.attrs.Handle(ctx, r); err != nil {
		return err
	}
	if b := line.Bytes(); bytes.HasSuffix(b, []byte(" \n")) { // no attributes
		line.Truncate(len(b) - 2)
		line.WriteByte('\n')
	}
	_, err := h.out.to.Write(line.Bytes())
	return err
}

// levelName returns the name that Python's logging module uses for l.
func levelName(l slog.Level) string {
	switch {
	case l >= levelCritical:
		return "CRITICAL"
	case l >= slog.LevelError:
		return "ERROR"
	case l >= slog.LevelWarn:
		return "WARNING"
	case l >= slog.LevelInfo:
		return "INFO"
	}
	return "DEBUG"
}
