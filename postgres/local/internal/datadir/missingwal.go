package datadir

import (
	"os"

	"github.com/pgregent/pgregent/postgres/wal"
)

// FindMissingWAL returns the name of the first segment between the redo position and end that pg_wal lacks on every timeline,
// or "". The server may be running, and must have written the WAL up to end before the call.
func (d *Dir) FindMissingWAL(end wal.LSN) (string, error) {
	entries, err := os.ReadDir(d.Join("pg_wal"))
	if err != nil {
		return "", err
	}
	// A checkpoint advances the redo position before it removes segments, so that position is read last.
	c, err := ReadControl(d.Path)
	if err != nil {
		return "", err
	}
	present := map[wal.LSN]bool{}
	for _, e := range entries {
		if _, start, err := wal.ParseSegmentName(e.Name(), c.SegmentSize); err == nil {
			present[start] = true
		}
	}
	size := wal.LSN(c.SegmentSize)
	for start := c.Redo - c.Redo%size; start < end; start += size {
		if !present[start] {
			return c.Checkpoint.Timeline.SegmentName(start, c.SegmentSize), nil
		}
	}
	return "", nil
}
