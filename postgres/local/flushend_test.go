//go:build linux

package local

import (
	"os"
	"testing"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// TestFlushEnd checks that the flushed pages of an incomplete record count as present. Otherwise an ordinary crash
// would look like a rollback, because a standby can have received those pages.
func TestFlushEnd(t *testing.T) {
	const segmentSize = 1 << 20
	r := newRig(t, postgrestest.NewestVersion(), func(c *Config) {
		c.InitdbOptions = append(c.InitdbOptions, "wal-segsize=1")
	}).primary()
	messageEnd, err := wal.ParseLSN(r.sql("SELECT pg_logical_emit_message(true, 'test', repeat('x', 10 * 8192))"))
	r.must(err)
	flushed := r.flushed("SELECT 1")
	r.proc.Kill()
	ends := func() (records, written wal.LSN) {
		end, err := r.WALEnd(t.Context())
		r.must(err)
		written, err = r.FlushedWALEnd(t.Context(), end)
		r.must(err)
		return end.LSN, written
	}
	if records, written := ends(); records < flushed || written != records {
		t.Errorf("complete WAL: records end at %v, flushed WAL at %v; want both at %v", records, written, flushed)
	}

	// Erase a page in the middle of the long record, as if the server had crashed before writing it.
	missing := messageEnd - messageEnd%datadir.PageSize - 4*datadir.PageSize
	f, err := os.OpenFile(r.dir.WALFile(wal.Timeline(1).SegmentName(missing, segmentSize)), os.O_WRONLY, 0)
	r.must(err)
	_, err = f.WriteAt(make([]byte, datadir.PageSize), int64(missing%segmentSize))
	r.must(err)
	r.must(f.Close())
	if records, written := ends(); records > missing-datadir.PageSize || written != missing {
		t.Errorf("incomplete record: records end at %v, flushed WAL at %v; want the latter at %v", records, written, missing)
	}
}
