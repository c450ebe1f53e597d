package api

import (
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/postgres/wal"
)

// WALPath is the endpoint that takes a WALTransfer.
const WALPath = "/wal"

// WALTransfer carries WAL of a crashed primary, or of a member that should not be promoted, to a standby
// that has not received it.
type WALTransfer struct {
	Scope    string       `json:"scope"`
	Leader   string       `json:"leader"`   // the sender
	Timeline wal.Timeline `json:"timeline"` // the sender's; the range may lie on one of its ancestors
	From     wal.LSN      `json:"from"`
	To       wal.LSN      `json:"to"`
	Data     []byte       `json:"data"` // the result of postgres.WALTransferer.ReadWAL
	// DisconnectedFrom is set during an election. It identifies the lease record, which was released or whose holder the
	// sender has stopped streaming from.
	DisconnectedFrom lease.Stamp `json:"disconnected_from,omitzero"`
}
