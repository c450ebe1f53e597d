package feature

import (
	"context"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Replacer replaces a member's data directory with a restored copy, for a restore in place. A member has at most one
// [Replacement], which postgres.Status reports. The caller serializes the calls. Each can be repeated after a crash.
type Replacer interface {
	// StageReplacement is [Copier.CreateCopy] with [PurposeReplace]. It returns the existing copy if there is one.
	StageReplacement(ctx context.Context, id string, repo backup.Repository, r backup.Recovery, progress func(string)) (Copy, error)
	// ForkReplacement promotes the copy to the given timeline, gives the cluster's own accounts the passwords that they
	// have on the member's running server, and shuts the copy down. No client can connect to it meanwhile, and it archives
	// nothing. The history file gets promotionID; see wal.PromotionCommentLine. The result holds the WAL of the new
	// timeline, which contains password hashes.
	ForkReplacement(ctx context.Context, id string, to wal.Timeline, promotionID string) (fork []byte, err error)
	// JoinReplacement makes the copy replay the result of another member's ForkReplacement, and shuts it down as a standby.
	// It fails unless both copies were at the same position.
	JoinReplacement(ctx context.Context, id string, fork []byte) error
	// ArchiveLastWAL archives all WAL that precedes the shutdown checkpoint of the member's primary, which must have been
	// shut down cleanly. It returns where that WAL ends. The primary can still be started again.
	ArchiveLastWAL(ctx context.Context) (wal.LSN, error)
	// InstallReplacement puts the forked copy in place of the data directory, and keeps the member's configuration files.
	// The server must be stopped. Until a call has succeeded, the data directory may be reported as interrupted.
	InstallReplacement(ctx context.Context, id string) error
	// RemoveReplacement removes the copy, or the data that it has replaced.
	RemoveReplacement(ctx context.Context) error
}

// Replacement is the durable state of a [Replacer]. The zero value means that there is nothing to install or to remove.
type Replacement struct {
	ID    string           `json:"id"`
	Phase ReplacementPhase `json:"phase"`
	// History is the timeline history of the copy, and End the position of its shutdown checkpoint. Both are set from
	// ReplacementForked on.
	History wal.History  `json:"history,omitzero"`
	End     wal.Position `json:"end,omitzero"`
}

// ReplacementPhase is the progress of a [Replacement].
type ReplacementPhase string

// Phases of a replacement, in order.
const (
	ReplacementStaged     ReplacementPhase = "staged" // a copy may exist, and cannot be installed
	ReplacementForked     ReplacementPhase = "forked"
	ReplacementInstalling ReplacementPhase = "installing"
	ReplacementInstalled  ReplacementPhase = "installed" // the replaced data still exists
)
