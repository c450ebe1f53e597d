package local

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Sizes in the WAL format, in bytes. They are the same in every supported build.
const (
	pageSize      = 8192
	pageHeader    = 24
	segmentHeader = 40 // of the first page of a segment
	recordHeader  = 24
)

// WALEnd implements postgres.Controller. It runs pg_waldump from the last checkpoint, on the newest timeline in pg_wal,
// up to the first invalid record.
func (s *Server) WALEnd(ctx context.Context) (_ wal.Position, err error) {
	defer op.Wrap(&err, "find the end of WAL")
	if err := s.mustBeStopped(); err != nil {
		return wal.Position{}, err
	}
	c, err := s.controlOf(s.cfg.DataDir)
	if err != nil {
		return wal.Position{}, fmt.Errorf("%w: %w", postgres.ErrDataDir, err)
	}
	if missing := missingWAL(s.cfg.DataDir, c); missing != "" {
		return wal.Position{}, fmt.Errorf("%w: %s", postgres.ErrIncomplete, missing)
	}
	return s.walEnd(ctx, c)
}

func (s *Server) walEnd(ctx context.Context, c control) (wal.Position, error) {
	have, err := s.segments(c.segmentSize)
	if err != nil {
		return wal.Position{}, err
	}
	known := max(c.Checkpoint.Timeline, c.MinRecovery.Timeline)
	for _, t := range slices.Backward(slices.Sorted(maps.Keys(have))) {
		if t < known {
			break
		}
		start, ok := s.scanStart(c, t)
		if !ok || !have[t][uint64(start)/c.segmentSize] {
			continue
		}
		lsn, err := s.scan(ctx, c, t, start, have[t])
		return wal.Position{Timeline: t, LSN: lsn}, err
	}
	lsn, err := s.scan(ctx, c, c.Checkpoint.Timeline, c.Checkpoint.LSN, have[c.Checkpoint.Timeline])
	return wal.Position{Timeline: c.Checkpoint.Timeline, LSN: lsn}, err
}

// segmentSet is a set of WAL segments, keyed by timeline and segment number.
type segmentSet map[wal.Timeline]map[uint64]bool

func (s *Server) segments(size uint64) (segmentSet, error) {
	entries, err := os.ReadDir(s.data("pg_wal"))
	if err != nil {
		return nil, err
	}
	set := segmentSet{}
	for _, e := range entries {
		if t, start, err := wal.ParseSegmentName(e.Name(), size); err == nil {
			if set[t] == nil {
				set[t] = map[uint64]bool{}
			}
			set[t][uint64(start)/size] = true
		}
	}
	return set, nil
}

// scanStart returns where to start reading timeline t: the last checkpoint or the start of t, whichever is later. It
// returns false if the checkpoint is not in the history of t, whose files are then stale.
func (s *Server) scanStart(c control, t wal.Timeline) (wal.LSN, bool) {
	if t == c.Checkpoint.Timeline {
		return c.Checkpoint.LSN, true
	}
	h, err := readHistory(s.cfg.DataDir, t)
	if err != nil || len(h.Switches) == 0 {
		return 0, false
	}
	for _, sw := range h.Switches {
		if sw.Timeline == c.Checkpoint.Timeline {
			return max(c.Checkpoint.LSN, h.Switches[len(h.Switches)-1].LSN), sw.LSN >= c.Checkpoint.LSN
		}
	}
	return 0, false
}

// scan finds the end of the last valid record at or after start. It passes the end of the available segments to
// pg_waldump, which would wait five seconds for a missing one.
func (s *Server) scan(ctx context.Context, c control, t wal.Timeline, start wal.LSN, have map[uint64]bool) (wal.LSN,
	error) {
	files := uint64(start) / c.segmentSize
	for have[files] {
		files++
	}
	limit := wal.LSN(files * c.segmentSize)
	if limit <= start {
		return 0, fmt.Errorf("WAL segment %s is missing", wal.SegmentName(t, start, c.segmentSize))
	}
	// Name both segments. Otherwise pg_waldump takes the segment size from the first file it finds, and fails if that
	// file is preallocated and still empty.
	dump := func(from wal.LSN, options ...string) (output, error) {
		args := append(options, "--start="+from.String(), "--end="+limit.String(),
			s.walFile(wal.SegmentName(t, from, c.segmentSize)), s.walFile(wal.SegmentName(t, limit-1, c.segmentSize)))
		return s.run(ctx, tool{program: "pg_waldump", args: args})
	}
	out, err := dump(start, "--quiet")
	if ctx.Err() != nil {
		return 0, err
	}
	if at, ok := invalidRecord(out.stderr); ok {
		return headerless(at, c.segmentSize), nil
	}
	if strings.Contains(out.stderr, "could not find a valid record after") {
		if start == c.Checkpoint.LSN {
			return 0, fmt.Errorf("read the last checkpoint record: %w", err)
		}
		return start, nil // the timeline has no records yet
	}
	// The WAL ends at a page boundary or with the last segment, so compute the end from the last readable record.
	// Dumping the last segment is enough unless a single record spans it.
	for _, from := range []wal.LSN{max(start, limit-wal.LSN(c.segmentSize)), start} {
		out, err = dump(from)
		if ctx.Err() != nil {
			return 0, err
		}
		if lsn, length, isSwitch, ok := lastRecord(out.stdout); ok && isSwitch {
			return lsn - lsn%wal.LSN(c.segmentSize) + wal.LSN(c.segmentSize), nil // the rest of the segment is unused
		} else if ok {
			return wal.RecordEnd(lsn, length, c.segmentSize), nil
		}
	}
	return 0, fmt.Errorf("no valid WAL record at or after %s: %s", start, lastLines(out.stderr, 2))
}

// switchedAt computes postgres.Control.SwitchLSN. After such a shutdown, the checkpoint is the first record in its
// segment, and the previous record is a WAL switch, the only kind that consists of just a header.
func switchedAt(dataDir string, c control) wal.LSN {
	if c.State != postgres.ControlShutDown || uint64(c.Checkpoint.LSN)%c.segmentSize != segmentHeader {
		return 0
	}
	head := func(at wal.LSN) []byte { // xl_tot_len, xl_xid and xl_prev
		b := make([]byte, 16)
		f, err := os.Open(filepath.Join(dataDir, "pg_wal", wal.SegmentName(c.Checkpoint.Timeline, at, c.segmentSize)))
		if err == nil {
			_, _ = f.ReadAt(b, int64(uint64(at)%c.segmentSize)) // unreadable bytes stay zero
			_ = f.Close()
		}
		return b
	}
	before := wal.LSN(binary.NativeEndian.Uint64(head(c.Checkpoint.LSN)[8:]))
	if binary.NativeEndian.Uint32(head(before)) != recordHeader {
		return 0
	}
	return before
}

// invalidRecord parses the position of the first invalid record, the end of the last valid one, from pg_waldump's
// error.
func invalidRecord(stderr string) (wal.LSN, bool) {
	m := regexp.MustCompile(`(?:invalid record length|record with incorrect prev-link [0-9A-F/]+|invalid resource manager ID \d+|` +
		`resource manager data checksum in record|record length \d+) at ([0-9A-F]+/[0-9A-F]+)`).FindStringSubmatch(stderr)
	if m == nil {
		return 0, false
	}
	lsn, err := wal.ParseLSN(m[1])
	return lsn, err == nil
}

// headerless subtracts a page header that the reader has skipped: a record that fills its page ends at the page
// boundary.
func headerless(at wal.LSN, segmentSize uint64) wal.LSN {
	switch {
	case uint64(at)%segmentSize == segmentHeader:
		return at - segmentHeader
	case at%pageSize == pageHeader && uint64(at)%segmentSize > pageSize:
		return at - pageHeader
	}
	return at
}

// lastRecord parses the position and length of the last record that pg_waldump printed, and whether it is a WAL switch.
func lastRecord(stdout string) (lsn wal.LSN, length uint64, isSwitch, ok bool) {
	all := regexp.MustCompile(`rmgr: (\w+) +len \(rec/tot\): +\d+/ *(\d+), .*?lsn: ([0-9A-F]+/[0-9A-F]+),.*? desc: (\w*)`).FindAllStringSubmatch(stdout, -1)
	if len(all) == 0 {
		return 0, 0, false, false
	}
	m := all[len(all)-1]
	length, err1 := strconv.ParseUint(m[2], 10, 32)
	lsn, err2 := wal.ParseLSN(m[3])
	return lsn, length, m[1] == "XLOG" && m[4] == "SWITCH", err1 == nil && err2 == nil
}

// walFile returns the path of a file in pg_wal.
func (s *Server) walFile(name string) string { return filepath.Join(s.data("pg_wal"), name) }
