package backup

import (
	"errors"
	"slices"
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// Target is a point in a cluster's history. At most one of its points is set. If none is, the target is the end of the archive.
type Target struct {
	// Time includes the commits up to that time.
	Time time.Time `json:"time,omitzero"`
	// LSN includes the WAL records that begin before it.
	LSN wal.LSN `json:"lsn,omitempty"`
	// XID includes the commits that precede the end of this transaction, and not the transaction itself.
	XID uint64 `json:"xid,omitempty"`
	// Name is a restore point of pg_create_restore_point.
	Name string `json:"name,omitempty"`
	// Timeline selects a branch that the cluster has left. Zero means the cluster's current history.
	Timeline wal.Timeline `json:"timeline,omitempty"`

	// The remaining fields occur only in a request. A member resolves them, so they are never set in a [Recovery].

	// Allow names the ways in which the result may differ from the target. A restore that needs another one is refused.
	Allow Deviations `json:"allow,omitzero"`
	// Ago selects the time that precedes the request by this much, according to a member's clock.
	Ago time.Duration `json:"ago_ns,omitempty"`
	// BeforeDrop selects the moment before this table of Database was last dropped. It is a name as in SQL, with or without
	// a schema. Without Database, it may also be the name of a database, and the later drop counts. The search takes about as
	// long as a restore.
	BeforeDrop string `json:"before_drop,omitempty"`
	// Database is the database of BeforeDrop, by default postgres.
	Database string `json:"database,omitempty"`
}

// Deviations are the ways in which the result of a restore can differ from its target.
type Deviations struct {
	// IncompleteArchive looks for the latest commit, restore point or drop only in the WAL that can be restored, although the
	// cluster has written more. That is the case if archiving fails, or if the archive has a gap.
	IncompleteArchive bool `json:"incomplete_archive,omitempty"`
	// SuspectBackup restores a backup that has bad pages or has failed its restore test, if no sound one reaches the target.
	SuspectBackup bool `json:"suspect_backup,omitempty"`
}

// Validate returns an error if the target is invalid in any cluster.
func (t Target) Validate() error {
	points := []bool{!t.Time.IsZero(), t.LSN != 0, t.XID != 0, t.Name != "", t.Ago != 0, t.BeforeDrop != ""}
	switch points = slices.DeleteFunc(points, func(isSet bool) bool { return !isSet }); {
	case len(points) > 1:
		return errors.New("set only one of time, lsn, xid, name, ago_ns and before_drop")
	case t.Ago < 0:
		return errors.New("ago_ns is negative; a restore cannot go to the future")
	case t.Database != "" && t.BeforeDrop == "":
		return errors.New("database requires before_drop")
	}
	return nil
}

// IsResolved reports whether the target has neither Ago nor BeforeDrop. Only such a target can be recovered to.
func (t Target) IsResolved() bool { return t.Ago == 0 && t.BeforeDrop == "" }

// Branch is a line of descent in the WAL of one system identifier.
type Branch struct {
	SystemID string `json:"system_id"`
	// HistoryFiles are the history files of the branch's timelines as the cluster wrote them, oldest first. It is empty on
	// timeline 1. The files in the archive do not count, because any server that archives there can replace them. A long
	// history omits the older files, each of which is a prefix of the last.
	HistoryFiles []wal.HistoryFile `json:"history_files,omitempty"`
	// End and EndedAt say where and when the cluster left the branch, by a restore in place or a major upgrade. They are zero
	// for the current branch.
	End     wal.LSN   `json:"end,omitempty"`
	EndedAt time.Time `json:"ended_at,omitzero"`
}

// History returns the timeline history of the branch. It fails if the last history file is malformed.
func (b Branch) History() (wal.History, error) {
	if len(b.HistoryFiles) == 0 {
		return wal.History{Tip: 1}, nil
	}
	last := b.HistoryFiles[len(b.HistoryFiles)-1]
	return wal.ParseHistory(last.Timeline, []byte(last.Content))
}

// Recovery says how to reach a target: restore Backup, and replay the WAL of Branch.
type Recovery struct {
	Backup Backup `json:"backup"`
	Branch Branch `json:"branch"`
	Target Target `json:"target"`
	// ArchiveEnd is the end of the branch's archived WAL. A recovery without a target fails unless it gets there, because
	// PostgreSQL cannot tell a missing segment from the end of the archive. No recovery goes beyond it.
	ArchiveEnd wal.LSN `json:"archive_end"`
	// Warning describes the [Deviations] that the request has allowed and the recovery needs. It is a sentence for the operator.
	// For a restored copy, it also names the databases that an incomplete drop had left invalid.
	Warning string `json:"warning,omitempty"`
}

// Query is a user's test of a restored copy. It passes if it returns a row whose first column is true.
type Query struct {
	Database string `json:"database,omitempty"`
	SQL      string `json:"sql,omitempty"`
}
