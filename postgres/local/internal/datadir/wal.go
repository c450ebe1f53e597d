package datadir

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Sizes in the WAL format, in bytes. They are the same in every supported build.
const (
	PageSize          = 8192
	PageHeaderSize    = 24
	SegmentHeaderSize = 40 // of the first page of a segment
	recordHeaderSize  = 24
)

// segmentSet is a set of WAL segments, keyed by timeline and segment number.
type segmentSet map[wal.Timeline]map[uint64]bool

// ListWALSegments lists the WAL segments in pg_wal, given the segment size in bytes.
func (d *Dir) ListWALSegments(size uint64) (segmentSet, error) {
	entries, err := os.ReadDir(d.Join("pg_wal"))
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

// shutdownSwitchLSN computes postgres.Control.SwitchLSN. If a shutdown has switched to a new WAL segment for archiving, the
// shutdown checkpoint is the first record in its segment, and the previous record is a WAL switch, the only kind that
// consists of just a header.
func shutdownSwitchLSN(dataDir string, c Control) wal.LSN {
	if c.State != postgres.ControlShutDown || uint64(c.Checkpoint.LSN)%c.SegmentSize != SegmentHeaderSize {
		return 0
	}
	head := func(at wal.LSN) []byte { // xl_tot_len, xl_xid and xl_prev
		b := make([]byte, 16)
		f, err := os.Open(filepath.Join(dataDir, "pg_wal", c.Checkpoint.Timeline.SegmentName(at, c.SegmentSize)))
		if err == nil {
			_, _ = f.ReadAt(b, int64(uint64(at)%c.SegmentSize)) // unreadable bytes stay zero
			_ = f.Close()
		}
		return b
	}
	before := wal.LSN(binary.NativeEndian.Uint64(head(c.Checkpoint.LSN)[8:]))
	if binary.NativeEndian.Uint32(head(before)) != recordHeaderSize {
		return 0
	}
	return before
}

// WALFile returns the path of a file in pg_wal.
func (d *Dir) WALFile(name string) string { return filepath.Join(d.Join("pg_wal"), name) }

// HoldsWALOf reports whether dir holds a WAL segment of the cluster with the given system identifier.
func HoldsWALOf(dir, systemID string) bool {
	entries, _ := os.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		if _, _, err := wal.ParseSegmentName(e.Name(), 1<<20); err != nil {
			return false
		}
		// The system identifier follows the standard header on the first page (XLogLongPageHeaderData).
		header, err := fsutil.ReadHead(filepath.Join(dir, e.Name()), SegmentHeaderSize)
		return err == nil && len(header) == SegmentHeaderSize &&
			strconv.FormatUint(binary.NativeEndian.Uint64(header[PageHeaderSize:]), 10) == systemID
	})
}

// ReadTimelineHistory reads a timeline's history from pg_wal. Timeline 1 has no history file. For any other, a missing
// file yields the zero History, which means unknown.
//
// Two promotions can create the same timeline number. A WAL receiver that reconnects by itself can continue such a
// timeline with the other promotion's WAL, and then fetch a later history file that names only that other promotion.
// The receiver never replaces a history file, so the files of the ancestor timelines show which promotion was replayed
// first. Their promotion IDs take precedence, or the divergence would go unnoticed.
func ReadTimelineHistory(dir string, tip wal.Timeline) (wal.History, error) {
	h, err := readHistoryFile(dir, tip)
	for i := max(1, len(h.Switches)-verifiedAncestors); i < len(h.Switches); i++ {
		if ancestor, _ := readHistoryFile(dir, h.Switches[i].Timeline); len(ancestor.Switches) > 0 {
			h.Switches[i-1].PromotionID = ancestor.PromotionID(ancestor.Tip)
		}
	}
	return h, err
}

// verifiedAncestors limits how many history files of ancestor timelines ReadTimelineHistory reads, because it runs in
// every HA cycle.
const verifiedAncestors = 4

// readLaterTimelines computes ReceivedHistory and LaterTimelines of postgres.Control for a server that has replayed up to
// timeline replayed.
func readLaterTimelines(dir string, replayed wal.Timeline, segmentSize uint64) (received wal.History, later []wal.Timeline) {
	for tl := replayed + 1; ; tl++ {
		h, _ := ReadTimelineHistory(dir, tl)
		if !h.Known() {
			return received, later
		}
		if len(h.Switches) > 0 {
			later = append(later, tl)
		}
		_, descends := h.StartLSN(replayed)
		if descends && fsutil.Exists(filepath.Join(dir, "pg_wal", tl.SegmentName(h.BranchPoint(tl).LSN, segmentSize))) {
			received = h
		}
	}
}

func readHistoryFile(dir string, tip wal.Timeline) (wal.History, error) {
	if tip <= 1 {
		return wal.History{Tip: tip}, nil
	}
	data, err := os.ReadFile(filepath.Join(dir, "pg_wal", tip.HistoryFileName()))
	if errors.Is(err, fs.ErrNotExist) {
		return wal.History{}, nil
	}
	if err != nil {
		return wal.History{}, err
	}
	return wal.ParseHistory(tip, data)
}

// HeaderSizeOfPage returns the size of the header of the WAL page that begins at page.
func HeaderSizeOfPage(page, segmentSize wal.LSN) wal.LSN {
	if page%segmentSize == 0 {
		return SegmentHeaderSize
	}
	return PageHeaderSize
}
