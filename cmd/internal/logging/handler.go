package logging

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// destination is where and how records are written. A reload replaces it as a whole.
type destination struct {
	Config
	writer io.Writer
}

// sharedOutput is shared by a handler and those derived from it.
type sharedOutput struct {
	destination atomic.Pointer[destination]

	mu    sync.Mutex   // keeps lines from being interleaved
	attrs bytes.Buffer // the attributes of the record being written
}

// handler is a slog.Handler that writes the fields of log.format and then the record's attributes: in plain text as
// key=value after the message, and in JSON as further keys.
type handler struct {
	out        *sharedOutput
	text, json slog.Handler // both write only attributes, to out.attrs
}

func newHandler(out *sharedOutput) slog.Handler {
	return &handler{out, slog.NewTextHandler(&out.attrs, attrsOnlyOptions),
		slog.NewJSONHandler(&out.attrs, attrsOnlyOptions)}
}

var attrsOnlyOptions = &slog.HandlerOptions{ReplaceAttr: omitLevelAndMessage}

// omitLevelAndMessage removes slog's own level and message from a record that has an empty message.
func omitLevelAndMessage(groups []string, a slog.Attr) slog.Attr {
	if len(groups) > 0 || a.Key != slog.LevelKey && a.Key != slog.MessageKey {
		return a
	}
	if _, isLevel := a.Value.Any().(slog.Level); isLevel || a.Value.String() == "" {
		return slog.Attr{}
	}
	return a
}

func (h *handler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= h.out.destination.Load().Level
}

func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &handler{h.out, h.text.WithAttrs(attrs), h.json.WithAttrs(attrs)}
}

func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{h.out, h.text.WithGroup(name), h.json.WithGroup(name)}
}

func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	h.out.mu.Lock()
	defer h.out.mu.Unlock()
	d := h.out.destination.Load()
	format := d.Format
	if len(format.fields) == 0 || !d.JSON && format.template == "" {
		format = defaultFormat
	}
	var attrs slog.Record
	r.Attrs(func(a slog.Attr) bool {
		attrs.AddAttrs(a)
		return true
	})

	var line string
	if d.JSON {
		var fields slog.Record
		for _, f := range format.fields {
			fields.Add(f.jsonKey, pythonAttributes[f.attribute](record{r, d.DateFormat}))
		}
		for _, key := range slices.Sorted(maps.Keys(d.StaticFields)) {
			fields.Add(key, d.StaticFields[key])
		}
		line = joinJSONObjects(h.renderAttrs(ctx, slog.NewJSONHandler(&h.out.attrs, attrsOnlyOptions), fields),
			h.renderAttrs(ctx, h.json, attrs))
	} else {
		// A newline, as in PostgreSQL's messages, must not look like the start of another record.
		r.Message = strings.ReplaceAll(r.Message, "\n", `\n`)
		if text := h.renderAttrs(ctx, h.text, attrs); text != "" {
			r.Message += " " + text
		}
		values := make([]any, len(format.fields))
		for i, f := range format.fields {
			values[i] = pythonAttributes[f.attribute](record{r, d.DateFormat})
		}
		line = fmt.Sprintf(format.template, values...)
	}
	_, err := io.WriteString(d.writer, line+"\n")
	return err
}

// renderAttrs returns the attributes of r as with formats them. The caller holds h.out.mu.
func (h *handler) renderAttrs(ctx context.Context, with slog.Handler, r slog.Record) string {
	h.out.attrs.Reset()
	_ = with.Handle(ctx, r) // Writing to a buffer cannot fail.
	return strings.TrimSuffix(h.out.attrs.String(), "\n")
}

// joinJSONObjects returns a JSON object with the keys of a and then those of b. a is not empty.
func joinJSONObjects(a, b string) string {
	if b == "{}" {
		return a
	}
	return strings.TrimSuffix(a, "}") + "," + strings.TrimPrefix(b, "{")
}
