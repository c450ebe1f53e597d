package feature

import (
	"context"
	"time"
)

// Inspection holds facts about a running server that the HA loop does not need. They are collected on request, for
// health checks that compare members.
type Inspection struct {
	// Extensions maps the extensions that are available for installation to their default versions.
	Extensions map[string]string `json:"extensions"`
	// Collations maps the collation providers "libc" and "icu" to the version that the operating system has now. A
	// provider without versioned collations is omitted.
	Collations map[string]string `json:"collations"`
	// Archiver is nil if the server does not archive WAL in its current role.
	Archiver *ArchiverStatus `json:"archiver,omitempty"`
	// Dependents is nil if they are unknown.
	Dependents *Dependents `json:"dependents,omitempty"`
	// BlockingSlots lists the slots in synchronized_standby_slots that are missing, inactive or invalidated, if a logical
	// consumer is waiting for them.
	BlockingSlots []string `json:"blocking_slots,omitempty"`
	// ReplayBlockers lists the sessions of a standby that WAL replay may be waiting for, oldest transaction first.
	ReplayBlockers []ReplayBlocker `json:"replay_blockers,omitempty"`
	// ClockOffset compares the server's clock with the agent's, in nanoseconds.
	ClockOffset ClockOffset `json:"clock_offset,omitzero"`
	// Indicators is a new sample of Status.Indicators, or nil. The REST API serves it in place of the last one.
	Indicators *Indicators `json:"-"`
}

// ReplayBlocker is a session in a recovery conflict. Its statement is omitted, because that can hold secrets.
type ReplayBlocker struct {
	PID             int    `json:"pid"`
	User            string `json:"user"`
	Database        string `json:"database"`
	ApplicationName string `json:"application_name"`
}

// ArchiverStatus is the state of WAL archiving, from pg_stat_archiver and pg_wal/archive_status.
type ArchiverStatus struct {
	// Pending is the number of files that wait to be archived, and PendingSince is when the oldest became ready.
	Pending      int       `json:"pending"`
	PendingSince time.Time `json:"pending_since,omitzero"`
	// Archived is the number of files that this server has archived since its statistics were reset.
	Archived int64 `json:"archived,omitempty"`
	// FailedFile is the file of the latest attempt if that attempt failed, and otherwise empty.
	FailedFile string `json:"failed_file,omitempty"`
}

// Inspector collects an Inspection.
type Inspector interface {
	// Inspect queries the running server over a connection of its own. It is safe for concurrent use.
	Inspect(ctx context.Context) (Inspection, error)
}

// Dependents lists the replication slots, replication clients and long transactions of a running server, so that a
// planned operation such as a switchover can report what it will interrupt.
type Dependents struct {
	// Slots holds the replication slots, except for temporary ones and those that PostgreSQL synchronizes from another server.
	Slots []DependentSlot `json:"slots,omitempty"`
	// Receivers holds the clients of physical replication: members, standby clusters, pg_receivewal and base backups.
	Receivers []Session `json:"receivers,omitempty"`
	// Transactions holds the client sessions whose transaction has been open for at least 10 seconds, oldest first.
	Transactions []Session `json:"transactions,omitempty"`
	// Clients is the number of client sessions, without the agent's.
	Clients int `json:"clients,omitempty"`
}

// DependentSlot is a replication slot in Dependents.
type DependentSlot struct {
	Name     string `json:"name"`
	Database string `json:"database,omitempty"` // empty for a physical slot
	Plugin   string `json:"plugin,omitempty"`   // empty for a physical slot
	Active   bool   `json:"active,omitempty"`
}

// Session is a connection in Dependents. It omits the query, which may contain secrets.
type Session struct {
	PID             int    `json:"pid"`
	User            string `json:"user,omitempty"`
	Database        string `json:"database,omitempty"`
	ApplicationName string `json:"application_name,omitempty"`
	ClientAddr      string `json:"client_addr,omitempty"` // empty for a Unix socket
	Backup          bool   `json:"backup,omitempty"`      // it receives a base backup
	Seconds         int    `json:"seconds,omitempty"`     // the age of its transaction
}
