package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"runtime"
	"strconv"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Control extends postgres.Control with the pg_control fields that only the local controller needs.
type Control struct {
	postgres.Control
	SegmentSize    uint64
	catalogVersion uint32
}

// Offsets in pg_control (ControlFileData in the PostgreSQL source) that are the same in every version, assuming 8-byte
// alignment.
const (
	OffsetSystemID       = 0
	OffsetVersion        = 8
	offsetCatalogVersion = 12
	offsetState          = 16
	offsetCheckpoint     = 32
	offsetRedo           = 40
	OffsetTimeline       = 48

	// controlSize is PG_CONTROL_MAX_SAFE_SIZE, which PostgreSQL writes atomically and no version exceeds. The rest of
	// the 8 kB file is zeros.
	controlSize = 512

	checksumsOn = 1 // PG_DATA_CHECKSUM_VERSION; pg_rewind accepts only this value
)

// controlLayout holds the version-dependent offsets in pg_control.
type controlLayout struct {
	minRecoveryOffset     int // the LSN, followed by the timeline
	settingsOffset        int // pgconf.HotStandbyLimitParameters, preceded by wal_log_hints
	segmentSizeOffset     int
	checksumVersionOffset int
	CRCOffset             int // covers everything before it
}

// ControlLayoutOf returns the layout for a pg_control format version.
func ControlLayoutOf(version uint32) (layout controlLayout, known bool) {
	switch version {
	case 1300, 1700: // PostgreSQL 14 to 17
		return controlLayout{minRecoveryOffset: 136, settingsOffset: 180, segmentSizeOffset: 228, checksumVersionOffset: 252, CRCOffset: 288}, true
	case 1800: // PostgreSQL 18 added one flag before the CRC
		return controlLayout{minRecoveryOffset: 136, settingsOffset: 180, segmentSizeOffset: 228, checksumVersionOffset: 252, CRCOffset: 292}, true
	// PostgreSQL 19 widened multixact offsets, and added the SLRU segment size and initdb's checksum choice.
	case 1905:
		return controlLayout{minRecoveryOffset: 144, settingsOffset: 188, segmentSizeOffset: 240, checksumVersionOffset: 268, CRCOffset: 308}, true
	}
	return controlLayout{}, false
}

// ReadControl reads pg_control. The server overwrites the file in place, so a read can be torn. It is retried a few
// times before the checksum error is returned.
func ReadControl(dataDir string) (Control, error) {
	path := filepath.Join(dataDir, "global", "pg_control")
	var torn error
	for range 5 {
		data, err := fsutil.ReadHead(path, controlSize)
		if err != nil {
			return Control{}, err
		}
		var c Control
		if c, torn = ParseControl(data); torn == nil {
			c.SwitchLSN = shutdownSwitchLSN(dataDir, c)
			return c, nil
		}
	}
	return Control{}, fmt.Errorf("parse %s: %w", path, torn)
}

// ParseControl decodes the contents of pg_control.
func ParseControl(data []byte) (Control, error) {
	if len(data) < controlSize {
		return Control{}, fmt.Errorf("file is truncated: only %d bytes", len(data))
	}
	order := binary.NativeEndian
	u32 := func(at int) uint32 { return order.Uint32(data[at:]) }
	u64 := func(at int) uint64 { return order.Uint64(data[at:]) }
	at, known := ControlLayoutOf(u32(OffsetVersion))
	if !known {
		return Control{}, fmt.Errorf("unsupported format version %d on %s: PostgreSQL %d to %d are supported",
			u32(OffsetVersion), runtime.GOARCH, MinMajor, MaxMajor)
	}
	if crc32.Checksum(data[:at.CRCOffset], crc32.MakeTable(crc32.Castagnoli)) != u32(at.CRCOffset) {
		return Control{}, errors.New("checksum mismatch: the file is corrupt")
	}
	state, err := controlState(u32(offsetState))
	if err != nil {
		return Control{}, err
	}
	c := Control{SegmentSize: uint64(u32(at.segmentSizeOffset))}
	c.State, c.WALSegmentSize = state, c.SegmentSize
	c.catalogVersion = u32(offsetCatalogVersion)
	c.SystemID = strconv.FormatUint(u64(OffsetSystemID), 10)
	c.Checkpoint = wal.Position{Timeline: wal.Timeline(u32(OffsetTimeline)), LSN: wal.LSN(u64(offsetCheckpoint))}
	c.Redo = wal.LSN(u64(offsetRedo))
	c.MinRecovery = wal.Position{Timeline: wal.Timeline(u32(at.minRecoveryOffset + 8)), LSN: wal.LSN(u64(at.minRecoveryOffset))}
	c.WALLogHints = data[at.settingsOffset-4] != 0
	c.DataChecksums = u32(at.checksumVersionOffset) == checksumsOn
	c.Settings = map[string]int{}
	for i, name := range pgconf.HotStandbyLimitParameters() {
		c.Settings[name] = int(int32(u32(at.settingsOffset + 4*i)))
	}
	if n := c.SegmentSize; n < 1<<20 || n > 1<<30 || n&(n-1) != 0 {
		return Control{}, fmt.Errorf("invalid WAL segment size of %d bytes", n)
	}
	return c, nil
}

// controlState converts PostgreSQL's DBState.
func controlState(n uint32) (postgres.ControlState, error) {
	names := []postgres.ControlState{
		"starting up", // written by initdb only
		postgres.ControlShutDown, postgres.ControlShutDownInRecovery, postgres.ControlShuttingDown,
		postgres.ControlInCrashRecovery, postgres.ControlInArchiveRecovery, postgres.ControlInProduction,
	}
	if int(n) >= len(names) {
		return "", fmt.Errorf("unknown database cluster state %d", n)
	}
	return names[n], nil
}
