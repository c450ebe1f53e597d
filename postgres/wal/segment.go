package wal

import "fmt"

// WAL segment sizes in bytes (PostgreSQL documentation, initdb --wal-segsize). A valid size is a power of two between
// the minimum and the maximum.
const (
	minSegmentSize = 1 << 20
	maxSegmentSize = 1 << 30
)

func validSegmentSize(size uint64) bool {
	return size >= minSegmentSize && size <= maxSegmentSize && size&(size-1) == 0
}

// SegmentName returns the name of the WAL segment that contains lsn on timeline tl. size is the cluster's segment size
// in bytes. The name is empty unless size is a power of two from 1 MB to 1 GB.
func (tl Timeline) SegmentName(lsn LSN, size uint64) string {
	if !validSegmentSize(size) {
		return ""
	}
	n, per := uint64(lsn)/size, uint64(1<<32)/size
	return fmt.Sprintf("%08X%08X%08X", uint32(tl), n/per, n%per)
}

// ParseSegmentName returns the timeline and the first LSN of a WAL segment. Like PostgreSQL, it accepts only uppercase
// hexadecimal digits. size is as for [Timeline.SegmentName].
func ParseSegmentName(name string, size uint64) (tl Timeline, start LSN, err error) {
	if !validSegmentSize(size) {
		return 0, 0, fmt.Errorf("wal: invalid segment size %d: expected a power of two from 1 MB to 1 GB", size)
	}
	var high, low uint64
	_, err = fmt.Sscanf(name, "%8X%8X%8X", &tl, &high, &low)
	start = LSN(high<<32 + low*size)
	if err != nil || tl == 0 || tl.SegmentName(start, size) != name {
		return 0, 0, fmt.Errorf("wal: invalid file name %q for a WAL segment of %d bytes: expected 24 hexadecimal digits", name,
			size)
	}
	return tl, start, nil
}

// HistoryFileName returns the name of the timeline's history file.
func (tl Timeline) HistoryFileName() string { return fmt.Sprintf("%08X.history", uint32(tl)) }

// ParseHistoryFileName returns the timeline of a history file. ok is false if name is not such a file name.
func ParseHistoryFileName(name string) (tl Timeline, ok bool) {
	_, err := fmt.Sscanf(name, "%8X", &tl)
	return tl, err == nil && tl != 0 && tl.HistoryFileName() == name
}

// MaxTransfer is the most WAL, in bytes, that an agent sends to a standby in one request.
const MaxTransfer = 16 << 20
