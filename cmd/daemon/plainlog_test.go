package daemon

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPlainLog(t *testing.T) {
	var out bytes.Buffer
	log := slog.New(newPlainLog(&out, slog.LevelInfo)).With("member", "pg1")
	log.Debug("nobody sees this")
	log.Warn("two\nlines", "time", "now", "why", "a b")
	slog.New(newPlainLog(&out, slog.LevelInfo)).Log(t.Context(), levelCritical, "the end")
	const stamp = `\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3} `
	require.Regexp(t, `^`+stamp+`WARNING: two\\nlines member=pg1 why="a b"\n`+stamp+`CRITICAL: the end\n$`,
		out.String())
}
