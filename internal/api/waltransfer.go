package api

import (
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres/wal"
)

// WALPath is the endpoint that takes a WALTransfer.
const WALPath = "/wal"

// WALTransfer carries the last WAL of a crashed primary to a standby that has not received it.
type WALTransfer struct {
	Scope    string       `json:"scope"`
	Leader   string       `json:"leader"` // the sender
	Timeline wal.Timeline `json:"timeline"`
	From     wal.LSN      `json:"from"`
	To       wal.LSN      `json:"to"`
	Data     []byte       `json:"data"` // the result of postgres.WALTransferer.ReadWAL
	// DisconnectedFrom is set if the sender is a standby. It identifies the lease record whose holder the sender has
	// stopped streaming from.
	DisconnectedFrom lease.Stamp `json:"disconnected_from,omitzero"`
}
