package postgres

import (
	"context"

	"github.com/pgregent/pgregent/postgres/wal"
)

// Controller operates one PostgreSQL server and its data directory. Its methods are the core that failover needs:
// observe the server, configure it, start it and promote it.
//
// Paths, Capabilities, Observe, ObserveCached, Identify and Checkpoint are safe for concurrent use. Unless documented
// otherwise, the node serializes its calls to the other methods, including those of the capabilities. Every method
// honors its context, and none retries on its own.
type Controller interface {
	// Paths returns the server's directories and address. It performs no I/O.
	Paths() Paths

	// Capabilities returns the optional features that the controller supports. It performs no I/O, and its result
	// does not change.
	Capabilities() Capabilities

	// Observe reads pg_control and queries the server over a persistent connection with a statement timeout. It returns
	// whatever could be observed; for an unreachable server, Status.Responding is false.
	Observe(ctx context.Context) Status

	// ObserveCached is like Observe but may reuse Control and DataErr from the previous observation of the same server. They
	// are read again when the server stops responding or its role or timeline changes. The agent uses it to detect
	// changes between HA cycles. An implementation may simply call Observe.
	ObserveCached(ctx context.Context) Status

	// WALEnd returns the end of a stopped server's WAL by reading it from the last checkpoint. After a crash, this is
	// the only way to learn the true position.
	WALEnd(ctx context.Context) (wal.Position, error)

	// Identify queries another server for its system identifier, position and timeline history. It returns ErrMajor if
	// that server runs a different major version. It is safe for concurrent use.
	Identify(ctx context.Context, from Source) (TimelineInfo, error)

	// Configure writes the configuration files for the settings and the role, and reloads a running server. up is
	// ignored for a primary. If nothing has changed, it neither writes nor reloads.
	//
	// A setting that would prevent the server from starting, or lock the agent out, should be rejected, and its last
	// working value used instead. The rejection clears when the setting is no longer requested. Configure works even if
	// the server does not respond.
	Configure(ctx context.Context, s Settings, role Role, up Upstream) (ConfigureResult, error)

	// Command returns the command that starts the server in the role. For a replica it creates standby.signal. For
	// a primary it should leave the removal of that file to the guard (Command.Primary). Configure must have been
	// called first.
	//
	// A directory that is set up for recovery (Control.Restore) can start only as a replica. Without an upstream it
	// recovers as configured and pauses at its target until Promote ends the recovery there.
	Command(ctx context.Context, role Role) (Command, error)

	// WaitAccepting waits until the server accepts SQL connections or ctx ends, polling at least every 50 ms. pid is the
	// process that was started from Command. If it exits, or has already exited, WaitAccepting returns ErrNotRunning, or a
	// StartError if the server logged a reason.
	WaitAccepting(ctx context.Context, pid int) error

	// Reload makes a running server reload its configuration.
	Reload(ctx context.Context) error

	// Promote promotes a running replica and returns when it accepts writes or ctx ends. It terminates sessions that
	// block WAL replay.
	//
	// id distinguishes this promotion from any other that creates the same timeline number. Unless it is empty, the new
	// timeline's history file must contain it from the moment that the file exists. To that end, append
	// wal.PromotionCommentLine(id) to the history file of the current timeline first. PostgreSQL copies it from there.
	//
	// The new timeline must be minTimeline or a later one. PostgreSQL takes the first number for which it finds no history
	// file, so write wal.SkippedTimelineHistory to each missing file before minTimeline. Standbys need those files too.
	// A skipped timeline may have abandoned WAL that is in the archive, so Promote may fail to make the caller check the position again.
	Promote(ctx context.Context, id string, minTimeline wal.Timeline) error

	// Checkpoint runs CHECKPOINT.
	Checkpoint(ctx context.Context) error

	// Close closes the persistent connections. The program calls it after the node has stopped.
	Close() error
}
