package logging

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFormats(t *testing.T) {
	for _, test := range []struct {
		name   string
		config Config
		format any
		want   string
	}{
		{name: "default", want: `2026-03-04 05:06:07,089 WARNING: two\nlines member=pg1 time=now level="a b"`},
		{
			name:   "plain",
			config: Config{DateFormat: "%d/%b/%Y %H:%M:%S"},
			format: "[%(asctime)s.%(msecs)03d] %(levelname)-8s 100%% %(message)s (%(name)s)",
			want:   `[04/Mar/2026 05:06:07.089] WARNING  100% two\nlines member=pg1 time=now level="a b" (pgregent)`,
		},
		{
			name:   "default JSON",
			config: Config{JSON: true},
			want: `{"asctime":"2026-03-04 05:06:07,089","levelname":"WARNING","message":"two\nlines",` +
				`"member":"pg1","time":"now","level":"a b"}`,
		},
		{
			name:   "JSON",
			config: Config{JSON: true, DateFormat: "%Y", StaticFields: map[string]any{"app": "orders"}},
			format: []any{"message", map[string]any{"asctime": "@timestamp"}, "levelno"},
			want: `{"message":"two\nlines","@timestamp":"2026","levelno":30,"app":"orders",` +
				`"member":"pg1","time":"now","level":"a b"}`,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.format != nil {
				var err error
				test.config.Format, err = ParseFormat(test.format)
				require.NoError(t, err)
			}
			var got bytes.Buffer
			out := new(sharedOutput)
			out.destination.Store(&destination{test.config, &got})
			h := newHandler(out).WithAttrs([]slog.Attr{slog.String("member", "pg1")})
			require.False(t, h.Enabled(t.Context(), slog.LevelDebug))

			r := slog.NewRecord(time.Date(2026, 3, 4, 5, 6, 7, 89e6, time.UTC), slog.LevelWarn, "two\nlines", 0)
			r.Add("time", "now", "level", "a b")
			require.NoError(t, h.Handle(t.Context(), r))
			require.Equal(t, test.want+"\n", got.String())
		})
	}
}

func TestInvalidFormats(t *testing.T) {
	for _, format := range []any{"no field", "%(mesage)s", []any{}, []any{"mesage"}, 7} {
		_, err := ParseFormat(format)
		require.Error(t, err, format)
	}
}

func TestRotation(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "log")
	f, err := openFile(path, Config{FileSize: 4, FileNum: 2, Mode: 0o664})
	require.NoError(t, err)
	write := func(from, to int) {
		for i := from; i <= to; i++ {
			_, err := fmt.Fprintln(f, i)
			require.NoError(t, err)
		}
	}
	requireFiles := func(want map[string]string) {
		t.Helper()
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		got := map[string]string{}
		for _, entry := range entries {
			text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
			require.NoError(t, err)
			got[entry.Name()] = strings.ReplaceAll(string(text), "\n", "")
		}
		require.Equal(t, want, got)
	}

	write(1, 7)
	requireFiles(map[string]string{"log": "7", "log.1": "56", "log.2": "34"})
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.EqualValues(t, 0o664, info.Mode())

	// If the current file has been removed, the previous ones are kept.
	require.NoError(t, os.Remove(path))
	write(8, 9)
	requireFiles(map[string]string{"log": "9", "log.1": "56", "log.2": "34"})
}

// The log's destination (a pipe, a container's log driver, a disk) may block. That must not block the HA loop, or the
// lease would expire.
func TestBlockedDestination(t *testing.T) {
	read, write := io.Pipe()
	l, err := Open(Config{}, write)
	require.NoError(t, err)
	log, done := l.Logger, make(chan struct{})
	go func() {
		defer close(done)
		for range 20_000 {
			log.Info("a line", "with", strings.Repeat("x", 100))
		}
	}()
	select {
	case <-done:
	case <-time.After(2 * time.Minute):
		t.Fatal("logging blocks on the destination")
	}
	lines, lost := bufio.NewScanner(read), false
	for !lost && lines.Scan() {
		lost = strings.Contains(lines.Text(), "dropped log messages")
	}
	require.True(t, lost, "the loss is reported")
	log.Info("again")
	for lines.Scan() && !strings.Contains(lines.Text(), "again") {
	}
	require.Contains(t, lines.Text(), "again")
}
