package api

import (
	"time"

	"github.com/pgregent/pgregent/postgres/backup"
)

// RestorePath is the path of the endpoints for a restore in place.
const RestorePath = "/restore-in-place"

// RestoreRequest is the body of POST /restore-in-place. At most one of a target, undo and confirm is set. If none is, the target
// is the end of the archive.
type RestoreRequest struct {
	backup.Target
	// Undo selects the end of the branch that the latest restore in place has abandoned.
	Undo bool `json:"undo,omitempty"`
	// Confirm is the ID of the staged restore whose cutover is to begin.
	Confirm string `json:"confirm,omitempty"`
	// DryRun changes nothing, and returns what the restore would discard and break.
	DryRun bool `json:"dry_run,omitempty"`
}

// Validate returns an error that wraps ErrInvalid if the request is invalid in any cluster.
func (r RestoreRequest) Validate() error {
	hasTarget := r.Target != backup.Target{}
	if hasTarget && r.Undo || r.Confirm != "" && (hasTarget || r.Undo) {
		return &Refusal{Text: "set only one of a target, undo and confirm", Err: ErrInvalid}
	}
	return RestoreTarget{Target: r.Target}.Validate()
}

// RestorePlan describes a restore in place.
type RestorePlan struct {
	// ID is empty for the dry run of a restore that has not been requested.
	ID string `json:"id,omitempty"`
	// Target describes the point to which the cluster returns. Each member needs the space of the backup in Recovery.
	Target   string          `json:"target"`
	Recovery backup.Recovery `json:"recovery"`

	// The remaining fields are set only by a dry run. DiscardedCommits counts the commits that the restore discards, from
	// FirstDiscardedAt to LastDiscardedAt. Any later commit is discarded too.
	DiscardedCommits int64     `json:"discarded_commits"`
	FirstDiscardedAt time.Time `json:"first_discarded_at,omitzero"`
	LastDiscardedAt  time.Time `json:"last_discarded_at,omitzero"`
	// Warnings name the slots and replication clients that the restore breaks, and the members that are down.
	Warnings []string `json:"warnings,omitempty"`
	// WithheldSlots names the permanent logical slots, which need an operator's confirmation after the restore.
	WithheldSlots []string `json:"withheld_slots,omitempty"`
	// ConnString is a libpq connection string of the leader's copy, without a user or a password. It is empty until that is staged.
	ConnString string `json:"conn_string,omitempty"`
}
