// Package postgres says what the HA loop needs of a PostgreSQL server: Controller, and Status, what was seen of it.
//
// It runs nothing and decides nothing: postgres/local implements Controller over the PostgreSQL programs and one data
// directory, the loop (package ha) decides, and the guard (package ha/fence) is the parent of the postmaster. A
// Controller therefore never forks a postmaster and never stops one: Command returns what the guard is to start.
package postgres

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// Role is which kind of server a postmaster runs as, seen by SQL or from the files.
type Role int

// Roles. RoleUnknown is a value of its own: an observation that failed is neither primary nor replica.
const (
	RoleUnknown Role = iota
	RolePrimary
	RoleReplica
)

// DataState is what is in the data directory.
type DataState int

// Data directory states.
const (
	DataUnknown     DataState = iota // could not be looked at: see Status.DataErr
	DataEmpty                        // missing or empty
	DataReady                        // a cluster that can be started
	DataInterrupted                  // an initdb, base backup or rewind did not finish (hazards D3, D5); never start it
	DataInvalid                      // not empty and not a cluster this program can read
)

// ControlState is pg_controldata's "Database cluster state".
type ControlState string

// Control states (PostgreSQL source, DBState).
const (
	ControlShutDown           ControlState = "shut down"
	ControlShutDownInRecovery ControlState = "shut down in recovery"
	ControlShuttingDown       ControlState = "shutting down"
	ControlInCrashRecovery    ControlState = "in crash recovery"
	ControlInArchiveRecovery  ControlState = "in archive recovery"
	ControlInProduction       ControlState = "in production"
)

// Control is what pg_control says. It is read from the file, with the server running or not.
type Control struct {
	State         ControlState
	SystemID      string       // decimal, as the key `initialize` holds it
	Checkpoint    wal.Position // latest checkpoint location, and its timeline
	MinRecovery   wal.Position // minimum recovery ending location, and its timeline; zero on a primary
	DataChecksums bool
	WALLogHints   bool
	CatalogMajor  int    // PostgreSQL major version of the directory (PG_VERSION)
	WALFile       uint64 // how long WAL files are, in bytes
	// Switched is where a shutdown has ended a WAL file early, for the archive: from there to Checkpoint is no data.
	// 0: it has not.
	Switched wal.LSN
	// max_connections, max_worker_processes, max_wal_senders, max_prepared_transactions, max_locks_per_transaction
	Settings       map[string]int
	SignalStandby  bool // standby.signal is there
	SignalRecovery bool
	BackupLabel    bool
	Restore        Restore
	// from <timeline>.history of the timeline in Checkpoint or MinRecovery, whichever is newer
	TimelineHistory  wal.History
	PostmasterPIDNow int // from postmaster.pid, 0 when absent; says nothing about whether it lives
}

// Restore is a recovery that somebody prepared in the data directory, after restoring a backup into it, and that is not
// over.
type Restore struct {
	Prepared bool
	Target   string // the parameter that says where it ends, with its value; empty: where the WAL ends
	Action   string // recovery_target_action as prepared: pause, promote or shutdown; empty: not set
}

// Walsender is one row of pg_stat_replication.
type Walsender struct {
	PID                              int
	User, ApplicationName            string
	ClientAddr                       string
	State                            string // "streaming", "catchup", ...
	SyncState                        string
	SyncPriority                     int
	Sent, Written, Flushed, Replayed wal.LSN
	Logical                          bool // it streams from a logical replication slot
}

// Status is what was seen of a server in one look. Fields that could not be seen are zero; what a zero means is told by
// Answered (SQL) and Data (files).
type Status struct {
	At time.Duration // when the look began, on the observer's clock

	// below the data directory, and below the WAL if that is elsewhere; what could not be looked at is missing
	Disks   []Disk
	Data    DataState
	DataErr string // why Data is unknown, invalid or interrupted, in one sentence
	Control Control
	// Incomplete describes the parts of a DataReady directory that are unavailable, such as a tablespace or the target
	// of the pg_wal link on a file system that is not mounted. It is empty if there are none. Command, Promote and
	// Rewind return ErrIncomplete for such a directory; Rewind and Clone also do so for such a source.
	Incomplete string

	// Answered reports whether SQL was answered in this look. When false, the SQL fields are zero and Err says why:
	// ErrNotRunning, ErrStarting, or something else.
	Answered bool
	Err      error
	// LockedOut is the error with which a running server rejects the agent's login, for example because of pg_hba.conf,
	// TLS or max_connections. Answered is false then, but other clients may be unaffected. Empty: it does not.
	LockedOut string
	// Ended is why the server that ran here last has ended, in its own words, which are meant for people. It is empty
	// while one runs, when it was stopped in order, and when it did not say.
	Ended string

	// Problems is what needs an operator's eye without keeping the server from its work, by subject: one sentence each
	// that says what to do, and stays the same while the problem does.
	Problems map[string]string

	// CertificateExpiry maps the names of the server's TLS certificates to their expiry. It is empty if ssl is off.
	CertificateExpiry map[string]time.Time
	// CertificateChanges counts the changes of the server's TLS files. After it has increased, the next Configure
	// reloads the server even if the settings are the same.
	CertificateChanges uint64

	Role            Role
	Version         int // server_version_num, e.g. 150018
	PostmasterStart time.Time
	SystemID        string
	// primary: of the WAL file being written; replica: of the receiver, else of the control file
	Timeline     wal.Timeline
	Current      wal.LSN // primary: flushed
	Archived     wal.LSN // primary: the archive has all WAL files before this one; 0: there is no archive
	Received     wal.LSN // replica: flushed by the receiver
	Written      wal.LSN // replica: written by the receiver
	Replayed     wal.LSN
	ReplayedAt   time.Time
	LatestEnd    wal.LSN // the primary's end as the receiver last heard
	ReplayPaused bool
	Reading      bool // replica: not yet all of the WAL that it was started with, so it has acknowledged more than that
	// TooLow says which parameter of a replica is lower than what its WAL demands, in a sentence (reference section
	// 4.6); empty: none. PostgreSQL pauses the replay then.
	TooLow         string
	Streaming      bool   // the receiver is streaming
	RestoreCommand bool   // set
	FollowsHost    string // where primary_conninfo points, as in force; empty: nowhere
	FollowsPort    int
	UpstreamHost   string // pg_stat_wal_receiver
	UpstreamPort   int
	History        wal.History // from the history file of Timeline; Tip = Timeline

	Walsenders     []Walsender
	Slots          []Slot
	PendingRestart map[string]Change
	SyncNames      string // synchronous_standby_names in force
	SyncCommit     string // synchronous_commit in force, for sessions that ask for nothing else
	CancelledWaits uint64 // commits whose wait for standbys clients cancelled, by the server's log (hazard B3)
}

// Disk is a file system that the server needs to write to.
type Disk struct {
	Name string `json:"name"` // "data" or "wal"
	Path string `json:"path"`
	// Free is what the server's user may still write, of Size, in bytes. With less than Need the server ends before
	// long: it makes the next file of WAL, and panics when that does not fit.
	Free     uint64 `json:"free"`
	Size     uint64 `json:"size"`
	Need     uint64 `json:"need"`
	ReadOnly bool   `json:"read_only,omitempty"` // mounted so, by hand or by the kernel after an error
	NoFiles  bool   `json:"no_files,omitempty"`  // too few inodes are free for PostgreSQL to keep running
	FewFiles bool   `json:"few_files,omitempty"` // fewer than twice that many inodes are free
}

// Change is a parameter that waits for a restart.
type Change struct {
	Old string `json:"old_value"`
	New string `json:"new_value"`
}

// Position is how far the server's WAL reaches as far as it is known: the end of what a primary has flushed, what a
// replica has received or replayed, whichever is more (reference section 5.7.2).
func (s Status) Position() wal.Position {
	p := wal.Position{Timeline: s.Timeline, LSN: max(s.Received, s.Replayed)}
	if s.Role == RolePrimary {
		p.LSN = s.Current
	}
	return p
}

// RunsAsPrimary reports whether the server is running as a primary. If the agent is locked out, pg_control tells.
func (s Status) RunsAsPrimary() bool {
	if s.Answered {
		return s.Role == RolePrimary
	}
	return s.LockedOut != "" && s.Data == DataReady && s.Control.State == ControlInProduction
}

// Command is how a postmaster is started. The guard starts it; nobody else does (rule R7).
type Command struct {
	Path string
	Args []string // without the program name
	Env  []string
	Dir  string
	Log  string // file that standard output and error are appended to; empty: inherited from the guard
}

// Upstream is the server that a replica streams from.
type Upstream struct {
	Name string // member name; empty: no upstream, the replica only replays what it has
	Host string
	Port int
	Slot string // primary_slot_name; empty: none
	Keep bool   // the one that the files name now, for a server that cannot be asked; the other fields do not count
	// Outside reports whether this replica is the first of its cluster, whose WAL is another cluster's: it is streamed
	// from Host, if there is one, and comes from an archive. Host may name several servers, with commas: the one counts
	// that takes writes. A former primary's last WAL is archived before it starts so: the other cluster may have no
	// other way to get it.
	Outside bool
}

// Configured is what became of settings.
type Configured struct {
	Changed bool      // files were written, or had not been read by the running server, which has read them now
	Refused []Refused // what is not in force although it was asked for
}

// Refused is a setting that is not used, by the name that an operator knows it by.
type Refused struct {
	Setting string
	Reason  string // PostgreSQL's own words, as a rule
	// Unknown reports whether this version of PostgreSQL has no such parameter. Templates that serve several versions
	// often contain some.
	Unknown bool
}

// Source is a server that data is copied from: by base backup, by pg_rewind, or to ask for its history.
type Source struct {
	Name     string
	Host     string // several with commas: the one that takes writes
	Port     int
	SystemID string // of the cluster, where it is known: data of another one is refused
	// Methods are how its data is got, in the order in which they are tried; nil: basebackup.
	Methods []Method
	// Outside reports whether it is another cluster's, which does not say who made its promotions: see Line.Other.
	Outside bool
	// Compare asks for Line.Same.
	Compare bool
}

// Line is what a server says of its own WAL over the replication protocol (IDENTIFY_SYSTEM, TIMELINE_HISTORY).
type Line struct {
	SystemID string
	Position wal.Position // timeline and flushed end
	History  wal.History
	Replica  bool // it is in recovery itself
	// Host is the one that said this, of several that a Source names: who takes writes, or else the replica that has
	// most.
	Host string
	// Other is a timeline that is on both histories, from the same place on, and is another promotion there than here,
	// by what the WAL holds. 0: there is none, as far as is known. Only a Source that is Outside is compared so.
	Other wal.Timeline
	// Same is the timeline that it is on, when that begins with the very record that it begins with here. 0: it does
	// not, or that is not known. Only a Source with Compare is looked at so.
	Same wal.Timeline
}

// Loss is WAL that a data directory holds beyond the point where it leaves the leader's history.
type Loss struct {
	Fork     wal.Position // the last position both have
	End      wal.Position // where the local WAL ends
	Bytes    uint64
	SavedTo  string   // folder that holds the WAL segments and report.json; empty when nothing diverged
	Segments []string // file names
}

// Places are where a server and what belongs to it are found. They do not change while its Controller is in use.
type Places struct {
	// DataDir is the data directory, an absolute path. The guard needs it: by it it finds the postmaster that another
	// agent, or somebody by hand, has started, and what is left of one that crashed.
	DataDir string
	// StateDir is an absolute path of a folder outside of the data directory, for what must survive that; empty: the
	// program that runs the node names one.
	StateDir string
	// ConnURL is where clients and the other members reach the server: postgres://host:port/database; empty: the
	// program that runs the node names it.
	ConnURL string
}

// Controller is one PostgreSQL server and its data directory. Places, Observe, Glance, Identify and CheckClone may be
// called at any time from any goroutine; the other methods are called one at a time. Every method obeys its context. A
// Controller never retries on its own.
//
// Nothing that a node needs is hidden behind a further interface, so that a Controller around another one loses
// nothing: the compiler asks for every method.
type Controller interface {
	// Places says where the server is. It asks nobody.
	Places() Places

	// Observe looks at the server once: SQL on a kept connection with a statement time-out, and pg_control. It returns
	// what could be seen; a server that does not answer is a Status with Answered false, not an error.
	Observe(ctx context.Context) Status

	// Glance is Observe for less: Control and DataErr may be those of the last look at the same server. As soon as it
	// does not answer, or has another role or timeline, they are new. Between the turns of its loop an agent only wants
	// to know whether something has changed that it should act on. Calling Observe is right, and costs more.
	Glance(ctx context.Context) Status

	// WALEnd finds where the WAL of a server that is not running ends, reading the WAL from the last checkpoint on. It
	// is how far a crashed primary's directory really reaches.
	WALEnd(ctx context.Context) (wal.Position, error)

	// FlushEnd returns how far the WAL of a stopped server was written, given the result of WALEnd. That is end.LSN,
	// unless the server crashed after it had flushed the first pages of a record. A standby can have received those.
	FlushEnd(ctx context.Context, end wal.Position) (wal.LSN, error)

	// Identify asks another server for its system identifier, position and history. One of another major version, which
	// this server can neither follow nor copy, is ErrMajor. Like Observe it may be called at any time from any
	// goroutine.
	Identify(ctx context.Context, from Source) (Line, error)

	// CheckWAL asks another server whether it still has the WAL from a position on, which lies before its end.
	// ErrWALRemoved: it has not. It may be called at any time from any goroutine.
	CheckWAL(ctx context.Context, from Source, at wal.Position) error

	// Configure writes the configuration files for the settings and the role, and has a running server read them. up is
	// ignored for a primary. Unchanged files are not written, and nothing is read again. What the server would not
	// start with, or would not let this program in with, is refused: the last value that worked is used in its place.
	// It works also when the server does not answer, and takes back by itself what was refused as soon as that is no
	// longer asked for.
	Configure(ctx context.Context, s Settings, role Role, up Upstream) (Configured, error)

	// Command returns how to start the server in the role; Configure was called before. It writes or removes
	// standby.signal as the role asks. A directory that was prepared for recovery (Control.Restore) starts only as a
	// replica: of nobody, it recovers as prepared, and pauses at its target until Promote ends the recovery there.
	Command(ctx context.Context, role Role) (Command, error)

	// Initdb makes a new cluster in an empty data directory, with initdb or from a backup, as it is configured. An
	// interrupted one is cleaned up by the next call.
	Initdb(ctx context.Context, progress func(Progress)) error

	// PrepareCluster creates users and runs what the file asks for after initdb, on the running primary; once.
	PrepareCluster(ctx context.Context) error

	// AbandonCluster sets the data of a cluster aside that PrepareCluster never finished, and says where it is. The
	// server is stopped, and the data directory empty afterwards.
	AbandonCluster(ctx context.Context) (kept string, err error)

	// CheckClone says what would keep Clone from working, as far as that can be known before: the source's answer, its
	// cluster and version, the programs, the folders that are written, and their space. It changes nothing, and the
	// server may run: what works is not stopped for a copy that cannot be made.
	CheckClone(ctx context.Context, from Source) error

	// Clone replaces the data directory by a copy of from, made by the first of its methods that succeeds. A directory
	// with data is renamed aside first, never deleted; one earlier copy is kept (hazard C10). Without a host in from
	// only those methods are tried that need no server. progress may be nil.
	Clone(ctx context.Context, from Source, progress func(Progress)) error

	// SetAside copies the WAL after fork into a folder beside the data directory, with a report: a rewind or a new copy
	// destroys nothing silently.
	SetAside(ctx context.Context, fork, end wal.Position) (Loss, error)

	// Rewind runs pg_rewind against from. The server is stopped. ErrRewindImpossible means: clone instead.
	Rewind(ctx context.Context, from Source) error

	// Promote makes a running replica a primary and returns when it accepts writes, or with ctx. It terminates
	// sessions that block WAL replay.
	Promote(ctx context.Context) error

	// UnblockReplay terminates and logs the sessions that block WAL replay on a standby, until ctx ends. It may be called
	// at any time from any goroutine.
	UnblockReplay(ctx context.Context)

	// ExpediteShutdown runs concurrently with a fast shutdown that the guard performs, and terminates the backends and
	// expendable WAL senders that delay the shutdown checkpoint. It logs each of them and never makes the shutdown
	// unclean. It returns nil when ctx ends. If processes linger after the checkpoint, such as the archiver, it leaves
	// them running and returns their names. It may be called at any time from any goroutine.
	ExpediteShutdown(ctx context.Context, plan Shutdown) (lingering []string)

	// Reload makes a running server read its configuration again.
	Reload(ctx context.Context) error

	// Checkpoint runs CHECKPOINT.
	Checkpoint(ctx context.Context) error

	// Archive has those WAL files archived that earlier primaries may not have archived before they were lost: from a
	// position on, up to where this primary's own timeline begins, which is the tip of the history, with the history
	// files in between. missing are those that are neither here nor, as far as that can be known, in the archive. The
	// server runs and archives its own WAL meanwhile; this may be called at any time from any goroutine.
	Archive(ctx context.Context, from wal.LSN, past wal.History) (missing []string, err error)

	// SyncSlots makes the wanted replication slots exist, advances those that nobody reads here, and drops the others
	// as the wishes allow; never one that is in use. On a replica it returns the logical slots that only CopySlots can
	// bring there, or drop (reference section 5.14.3).
	SyncSlots(ctx context.Context, w SlotWishes) (missing []string, err error)

	// CopySlots copies logical slots from the leader into the data directory of a replica that is stopped, and removes
	// those that are not wanted. A slot that the leader does not have, or has otherwise than wanted, is left out.
	CopySlots(ctx context.Context, w SlotWishes, names []string) error

	// SetSyncStandbys sets synchronous_standby_names, past the settings, until it is called again; empty: what the
	// settings have counts. On a running primary it returns when every one of its processes has been told and commits
	// wait by the new value (hazard B2), with a position in the WAL: a standby that has flushed it has everything that
	// was acknowledged before. Otherwise the value counts from the next start or promotion on, and the position is 0.
	SetSyncStandbys(ctx context.Context, names string) (from wal.LSN, err error)

	// StopReceiving returns when a running replica receives no WAL any more, and acknowledges none, after Configure has
	// taken its upstream away: also when it has much to read before it would notice. It terminates sessions that block
	// WAL replay. It fails while replay is paused or waits for recovery_min_apply_delay.
	StopReceiving(ctx context.Context) error

	// WaitAccepting returns when the server answers SQL, or with ctx, or with ErrNotRunning when it is gone: with a
	// StartError when it ended by itself and said why. It does not poll slower than every 50 ms.
	WaitAccepting(ctx context.Context) error

	// Close closes the kept connections.
	Close() error
}
