//go:build linux

package pgwal

import (
	"testing"

	"github.com/pgregent/pgregent/postgres/wal"
)

func TestRecordEnd(t *testing.T) {
	const size = 16 << 20
	cases := []struct {
		at     wal.LSN
		length uint64
		want   wal.LSN
	}{
		{0x1000028, 50, 0x1000060},            // rounded up to 8
		{0x1001FE0, 32, 0x1002000},            // fills its page
		{0x1001FE0, 40, 0x1002000 + 24 + 8},   // continues after a page header
		{0x1FFFFF0, 24, 0x2000000 + 40 + 8},   // continues after a segment header
		{0x1001FE0, 8208, 0x1004000 + 24 + 8}, // spans a whole page
	}
	for _, c := range cases {
		if got := c.at.RecordEnd(c.length, size); got != c.want {
			t.Errorf("%v + %d = %v, want %v", c.at, c.length, got, c.want)
		}
	}
	for in, want := range map[wal.LSN]wal.LSN{0x1002018: 0x1002000, 0x1000028: 0x1000000, 0x1002028: 0x1002028,
		0x1002020: 0x1002020, 0x1000018: 0x1000018} {
		if got := stepBackOverPageHeader(in, size); got != want {
			t.Errorf("headerless %v = %v, want %v", in, got, want)
		}
	}
}

// TestInvalidRecord covers the messages of each version.
func TestInvalidRecord(t *testing.T) {
	for text, want := range map[string]wal.LSN{
		"pg_waldump: fatal: error in WAL record at 0/1A2B3C8: invalid record length at 0/1A2B430: wanted 24, got 0":            0x1A2B430,
		"pg_waldump: error: error in WAL record at 0/1A2B3C8: invalid record length at 0/1A2B430: expected at least 24, got 0": 0x1A2B430,
		"error in WAL record at 0/1: record with incorrect prev-link 0/9 at 2/A0":                                              0x2000000A0,
		"error in WAL record at 0/1: invalid resource manager ID 77 at 2/A0":                                                   0x2000000A0,
		"incorrect resource manager data checksum in record at 2/A0":                                                           0x2000000A0,
	} {
		if got, ok := parseInvalidRecordLSN(text); !ok || got != want {
			t.Errorf("%q: %v %v", text, got, ok)
		}
	}
	for _, text := range []string{"", "could not find file \"000000010000000000000005\"",
		"invalid magic number 0000 in log segment 000000010000000000000002, offset 0"} {
		if got, ok := parseInvalidRecordLSN(text); ok {
			t.Errorf("%q: %v", text, got)
		}
	}
}
