package walrecord

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/wal"
)

const (
	testSegmentSize = 1 << 20
	managerMessage  = 21
)

// testWAL lays records out as PostgreSQL does, in positions that a server cannot be made to choose. It begins at LSN 0.
type testWAL struct {
	content  []byte
	previous wal.LSN
}

func (w *testWAL) end() wal.LSN { return wal.LSN(len(w.content)) }

// beginPage writes a page header if one is due.
func (w *testWAL) beginPage(flags uint16, remainder int) {
	if w.end()%datadir.PageSize != 0 {
		return
	}
	header := make([]byte, 24, 40)
	order.PutUint16(header[2:], flags)
	order.PutUint64(header[8:], uint64(w.end()))
	order.PutUint32(header[16:], uint32(remainder))
	if w.end()%testSegmentSize == 0 {
		header = header[:40]
		order.PutUint32(header[32:], testSegmentSize)
		order.PutUint32(header[36:], datadir.PageSize)
	}
	w.content = append(w.content, header...)
}

// add writes a record with the given main data, and returns its start.
func (w *testWAL) add(manager, info byte, data []byte) wal.LSN {
	record := slices.Concat(make([]byte, 24), []byte{idDataLong}, order.AppendUint32(nil, uint32(len(data))), data)
	order.PutUint32(record, uint32(len(record)))
	order.PutUint64(record[8:], uint64(w.previous))
	record[16], record[17] = info, manager
	order.PutUint32(record[20:], checksum(record))
	w.beginPage(0, 0)
	w.previous = w.end()
	for len(record) > 0 {
		w.beginPage(pageContinuesRecord, len(record))
		n := min(len(record), int(datadir.PageSize-w.end()%datadir.PageSize))
		w.content, record = append(w.content, record[:n]...), record[n:]
	}
	w.content = append(w.content, make([]byte, -len(w.content)&7)...)
	return w.previous
}

// fillTo writes one record that ends at lsn. It must be the first.
func (w *testWAL) fillTo(lsn wal.LSN) {
	pageHeaders := 40 + 24*int((lsn-1)/datadir.PageSize)
	w.add(managerMessage, 0, make([]byte, int(lsn)-pageHeaders-29))
}

// read returns the records from the segment of from to the end of the WAL.
func (w *testWAL) read(t *testing.T, from wal.LSN) (records []Record, err error) {
	path := filepath.Join(t.TempDir(), "segment")
	r := NewReader(from, w.end(), testSegmentSize, func(segment wal.LSN) (string, error) {
		content := w.content[segment:min(segment+testSegmentSize, w.end())]
		return path, errors.Join(os.WriteFile(path, content, 0o600), os.Truncate(path, testSegmentSize))
	})
	for {
		record, err := r.Next()
		if errors.Is(err, io.EOF) {
			return records, nil
		}
		if err != nil {
			return records, err
		}
		record.content = slices.Clone(record.content)
		records = append(records, record)
	}
}

// requireStarts checks where the records that read returns begin.
func (w *testWAL) requireStarts(t *testing.T, from wal.LSN, want ...wal.LSN) {
	t.Helper()
	records, err := w.read(t, from)
	require.NoError(t, err)
	var starts []wal.LSN
	for _, record := range records {
		starts = append(starts, record.Start)
	}
	require.Equal(t, want, starts)
}

// TestPatchAcrossBoundaries lets the end of a page or of a segment divide a record at every possible offset.
func TestPatchAcrossBoundaries(t *testing.T) {
	for _, boundary := range []wal.LSN{datadir.PageSize, testSegmentSize} {
		for before := wal.LSN(0); before <= 48; before += 8 {
			withLockCount := func(count byte) *testWAL {
				w := &testWAL{}
				w.fillTo(boundary - before)
				require.Equal(t, boundary-before, w.end())
				w.add(managerStandby, standbyLock, append(bytes.Repeat([]byte{count}, 4), "xid db  rel "...))
				return w
			}
			w := withLockCount(1)
			records, err := w.read(t, 0)
			require.NoError(t, err)
			require.Len(t, records, 2)
			require.True(t, records[1].TakesLocks())
			require.Equal(t, w.end(), records[1].End)

			patches := records[1].WithoutLocks()
			for _, patch := range patches {
				copy(w.content[patch.At:], patch.New)
			}
			require.True(t, bytes.Equal(withLockCount(0).content, w.content), "patched %d bytes before %v", before, boundary)
			for _, patch := range patches {
				copy(w.content[patch.At:], patch.Old)
			}
			require.True(t, bytes.Equal(withLockCount(1).content, w.content), "undone %d bytes before %v", before, boundary)
		}
	}
}

func TestReaderSkipsRecordOfEarlierSegment(t *testing.T) {
	w := &testWAL{}
	w.add(managerMessage, 0, make([]byte, 2*testSegmentSize))
	w.requireStarts(t, testSegmentSize, w.add(managerMessage, 0, nil))
}

func TestReaderSkipsRecordThatCrashHasLeftIncomplete(t *testing.T) {
	w := &testWAL{}
	first := w.add(managerMessage, 0, nil)
	w.add(managerMessage, 0, make([]byte, testSegmentSize))
	w.content, w.previous = w.content[:testSegmentSize], first
	w.beginPage(pageReplacesRecord, 0)
	w.requireStarts(t, 0, first, w.add(managerMessage, 0, nil))
}

func TestSwitchAcrossSegmentsEndsTheSecond(t *testing.T) {
	w := &testWAL{}
	w.fillTo(testSegmentSize - 8)
	first := w.previous
	switched := w.add(managerXLog, xlogSwitch, nil)
	w.content = append(w.content, make([]byte, 2*testSegmentSize-w.end())...)
	w.requireStarts(t, 0, first, switched, w.add(managerMessage, 0, nil))
}

func TestReaderDetectsDamage(t *testing.T) {
	for what, offset := range map[string]int{
		"length": 40, "checksum": 40 + 20, "data": 100,
		"continuation flag": datadir.PageSize + 2, "page address": datadir.PageSize + 8, "remainder": datadir.PageSize + 16,
	} {
		w := &testWAL{}
		w.fillTo(2 * datadir.PageSize)
		w.content[offset] ^= 1
		_, err := w.read(t, 0)
		require.ErrorIs(t, err, ErrInvalid, what)
	}
}

// ErrInvalid would make a good backup or archive count as damaged.
func TestOtherBlockSizeIsNotDamage(t *testing.T) {
	w := &testWAL{}
	w.fillTo(datadir.PageSize)
	order.PutUint32(w.content[36:], 2*datadir.PageSize)
	w.content = append(w.content, bytes.Repeat([]byte{1}, datadir.PageSize)...)
	_, err := w.read(t, 0)
	require.NotErrorIs(t, err, ErrInvalid)
	require.ErrorContains(t, err, "wal_block_size")
}
