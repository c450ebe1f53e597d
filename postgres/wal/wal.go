// Package wal defines positions in PostgreSQL's write-ahead log: LSN, Timeline, Position and the timeline History of a
// server. These are plain values that can be parsed, formatted and compared. The package performs no I/O.
//
// [ParseLSN] reads an LSN as PostgreSQL prints it, and [ParseHistory] reads a timeline history file. An LSN alone does
// not identify a point in the WAL after a promotion, so compare a [Position] with a [History]: [History.Contains]
// reports whether a server can follow another, and [History.ForkPoint] finds where their WAL diverged.
package wal

// LSN is a byte position in the write-ahead log (PostgreSQL documentation, pg_lsn). Zero means unknown.
type LSN uint64

// Timeline is a timeline ID, starting at 1. Zero means unknown.
type Timeline uint32

// Position is an LSN on a timeline.
type Position struct {
	Timeline Timeline `json:"timeline"`
	LSN      LSN      `json:"lsn"`
}

// Switch is a timeline switch: Timeline ended at LSN, where the next timeline of the history begins.
type Switch struct {
	Timeline Timeline
	LSN      LSN
	Reason   string // as PostgreSQL wrote it into the history file
	// PromotionID identifies the promotion that made the switch; see PromotionCommentLine. It is empty if another tool did.
	PromotionID string `json:",omitempty"`
}

// History is a server's timeline history: the switches in ascending order of timeline and LSN, followed by Tip, the
// current timeline. The zero History is unknown.
type History struct {
	Tip      Timeline
	Switches []Switch
	// Restored is the last timeline that was created by a restore, or 0 if there is none. A restore is a recovery that
	// stopped at a recovery target, or before a switch already recorded in the history file. A server with WAL from
	// before the restore cannot follow this history, whatever its LSN: PostgreSQL and pg_rewind look up the end of a
	// timeline in the file, where it may lie after the restore point.
	Restored Timeline
}

// HistoryFile is the history file of a timeline, byte for byte. The zero value stands for none, as on timeline 1.
type HistoryFile struct {
	Timeline Timeline `json:"timeline"`
	Content  string   `json:"content"`
}
