//go:build linux

package pgwal

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestCompleteFirstSegments(t *testing.T) {
	const (
		size  = 1 << 20
		start = wal.LSN(5 * size)
		half  = datadir.PageSize / 2
		fork  = start + 2*datadir.PageSize + half
	)
	// segment has a page for each character. A letter fills a written page, or its first half if it is uppercase. The page of
	// a dash is empty, and that of a question mark is from before the file was recycled.
	segment := func(pages string) []byte {
		data := make([]byte, size)
		for i, c := range []byte(pages) {
			if c == '-' {
				continue
			}
			page := bytes.Repeat(bytes.ToLower([]byte{c}), datadir.PageSize)
			if c != page[0] {
				clear(page[half:])
			}
			at := uint64(start) + uint64(i)*datadir.PageSize
			if c == '?' {
				at -= size
			}
			binary.NativeEndian.PutUint64(page[8:], at)
			copy(data[i*datadir.PageSize:], page)
		}
		return data
	}
	type files map[wal.Timeline]string
	for name, c := range map[string]struct{ before, after files }{
		"complete":            {files{1: "aaaa", 2: "bbbb"}, files{1: "aaaa", 2: "bbbb"}},
		"incomplete":          {files{1: "aaaa", 2: "b"}, files{1: "aaaa", 2: "baA"}},
		"recycled":            {files{1: "aaaa", 2: "b???"}, files{2: "baA?"}},
		"gap":                 {files{1: "aaaa", 2: "b-bb"}, files{2: "babb"}},
		"incomplete ancestor": {files{1: "aa??", 2: "b"}, files{2: "ba"}},
		"no ancestor":         {files{2: "b"}, files{2: "b"}},
		"two timelines":       {files{1: "aaaa", 2: "bb", 3: "c"}, files{2: "bbA", 3: "cbA"}},
		"no parent":           {files{1: "aaaa", 3: "c"}, files{3: "caA"}},
		"no history":          {files{1: "aaaa", 4: "d"}, files{4: "d"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := &datadir.Dir{Path: t.TempDir()}
			require.NoError(t, os.Mkdir(dir.Join("pg_wal"), 0o700))
			switches := []wal.Switch{{Timeline: 1, LSN: fork}, {Timeline: 2, LSN: fork + datadir.PageSize}}
			for _, h := range []wal.History{{Tip: 2, Switches: switches[:1]}, {Tip: 3, Switches: switches}} {
				require.NoError(t, os.WriteFile(dir.WALFile(h.Tip.HistoryFileName()), []byte(h.String()), 0o600))
			}
			for timeline, pages := range c.before {
				require.NoError(t, os.WriteFile(dir.WALFile(timeline.SegmentName(start, size)), segment(pages), 0o600))
			}
			control := datadir.Control{SegmentSize: size}
			control.Checkpoint = wal.Position{Timeline: 1, LSN: start}

			log := slog.New(slog.DiscardHandler)
			require.NoError(t, New(Config{}, dir, programs.New(log), log).CompleteFirstSegments(t.Context(), control))
			for timeline, pages := range c.after {
				got, err := os.ReadFile(dir.WALFile(timeline.SegmentName(start, size)))
				require.NoError(t, err)
				require.True(t, bytes.Equal(segment(pages), got), "timeline %d must have the pages %q", timeline, pages)
			}
		})
	}
}
