package slots

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
)

// Offsets in a slot's state file (ReplicationSlotOnDisk in the PostgreSQL source).
const (
	stateChecksumOffset = 4  // CRC-32C of everything from stateVersionOffset on
	stateVersionOffset  = 8  // format version, in native byte order
	stateDatabaseOffset = 80 // OID of a logical slot's database; 0 for a physical slot
	// From format version 5 on, which is that of PostgreSQL 17:
	stateSyncedOffset   = 193
	stateFailoverOffset = 194
	stateSize           = 200
)

// hasSyncFlags reports whether a state file has the synced and failover flags.
func hasSyncFlags(state []byte) (bool, error) {
	switch {
	case len(state) < stateVersionOffset+4:
		return false, errors.New("the slot's state file on the leader is truncated")
	case binary.NativeEndian.Uint32(state[stateVersionOffset:]) < 5:
		return false, nil
	case len(state) != stateSize:
		return false, errors.New("the slot's state file on the leader has an unsupported format")
	}
	return true, nil
}

// withSyncedFlag returns a copy of a state file with another value of the synced flag.
func withSyncedFlag(state []byte, value byte) []byte {
	out := slices.Clone(state)
	out[stateSyncedOffset] = value
	binary.NativeEndian.PutUint32(out[stateChecksumOffset:],
		crc32.Checksum(out[stateVersionOffset:], crc32.MakeTable(crc32.Castagnoli)))
	return out
}

// StateForReplica returns the state file of a leader's slot for a replica. Only slot synchronization can advance or drop a slot
// with the synced flag, and it fails on a failover slot without that flag. The leader's own flag means nothing: it remains from
// when the leader was a replica.
func StateForReplica(state []byte, synchronizes bool) ([]byte, error) {
	if ok, err := hasSyncFlags(state); !ok {
		return state, err
	}
	if synchronizes {
		return withSyncedFlag(state, state[stateFailoverOffset]), nil
	}
	return withSyncedFlag(state, 0), nil
}

// SyncedSlotStateFiles returns, by name, the state files that slot synchronization would give a standby for the failover
// slots of the stopped primary in dataDir. They are valid for a standby that starts at the primary's shutdown checkpoint
// and has the slots' WAL.
func SyncedSlotStateFiles(dataDir string) (map[string][]byte, error) {
	entries, err := os.ReadDir(filepath.Join(dataDir, "pg_replslot"))
	if err != nil {
		return nil, err
	}
	copies := map[string][]byte{}
	for _, e := range entries {
		state, err := os.ReadFile(filepath.Join(dataDir, "pg_replslot", e.Name(), "state"))
		if err != nil {
			return nil, err
		}
		if ok, err := hasSyncFlags(state); err != nil {
			return nil, fmt.Errorf("parse the state file of slot %s: %w", e.Name(), err)
		} else if ok && state[stateFailoverOffset] != 0 {
			copies[e.Name()] = withSyncedFlag(state, 1)
		}
	}
	return copies, nil
}
