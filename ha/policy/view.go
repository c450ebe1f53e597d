package policy

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// View is all that a decision may depend on. Unknown is not false: what could not be observed has a value of its own.
type View struct {
	// CalmFor is for how long nothing has kept members from coming back, as far as this node can tell: the store
	// answers, and there is no pause; 0: it is not known.
	CalmFor  time.Duration
	Now      time.Duration // on this node's clock, since an arbitrary start
	Self     Self
	Store    Store
	Cluster  cluster.Cluster // as last read; empty when the store never answered
	Lease    Lease
	Failsafe Failsafe
	Server   Server
	Line     Line   // the leader's own account of its WAL
	Peers    []Peer // the other members, ascending by name
	Task     Task   // the long action that is running
	Last     Outcome
	Tries    Tries // what failed, and is to be tried again
	// ScheduledIn is how long until the failover request's scheduled_at; 0 or less: due. Meaningless without one. The
	// caller does the arithmetic on wall clocks, so that the policy cannot.
	ScheduledIn time.Duration
	// RequestedFor is how long the request in the key failover has been seen here.
	RequestedFor time.Duration
	// What operators asked this node for; nil: nothing. Restart is for now, Scheduled waits for its time.
	Restart, Scheduled *RestartRequest
	Reinit             *ReinitRequest

	Stop    bool          // the process was asked to end: hand the leadership over, stop PostgreSQL
	StopFor time.Duration // since when
}

// Self is what a node knows of itself without looking anywhere.
type Self struct {
	Name      string
	Session   string // the ID of the session that this node's keys hang on; empty: none
	Tags      cluster.Tags
	Bootstrap bool // the file allows this node to create a new cluster
	// BootstrapFailed is why this node does not create a cluster again before it is restarted; empty: it may.
	BootstrapFailed string
	Restores        bool // there is a way to get data without a leader (no_leader)
	CanRewind       bool // use_pg_rewind, and the data directory has checksums or wal_log_hints
	// why this node must not lead whatever happens (an unsupported safety setting); empty: it may
	Unfit string
	// Yields is why another member is to lead if one can (a full disk, a server that does not start, or ends again and
	// again); empty: nothing is wrong.
	Yields     string
	Unfenced   string        // why a primary must not even go on here (`fence: required` and no bound); empty: it may
	FencePause time.Duration // g: the fence starts this long before the deadline (lease.FenceHeadStart)
}

// Store is whether the store answered.
type Store struct {
	Known  bool          // some read ever succeeded
	Silent time.Duration // since the last successful read was sent; small when the store answers
	Failed bool          // the read of this very look failed
	// Refused reports whether it failed at once: somebody is there, and may take a write.
	Refused bool
	// LastHolder is the holder in the newest lease record that this member has read for the cluster of the local data,
	// even if the DCS has lost that record since. It is empty if unknown.
	LastHolder string
}

// Verdict is what the lease record says of this node's open epoch (lease rule R2).
type Verdict int

// Verdicts.
const (
	VerdictNone Verdict = iota // no epoch is open here
	// the record carries our epoch and nonce, and `leader` is ours or can be made so
	VerdictMine
	VerdictLost          // the record is foreign or absent: fence, close the epoch
	VerdictLeaderForeign // the record is ours, but `leader` is another's: fence, close, release (R2)
)

// Lease is the lease as lease.Lease judges it.
type Lease struct {
	Open    bool // this node's guard has an open epoch
	Epoch   uint64
	Verdict Verdict
	// Left is the time until the guard's deadline. Renewed is the age of the last renewal that counted. RenewEvery is
	// how often one must start (lease rule R1). All three are meaningful only while Open.
	Left, Renewed, RenewEvery time.Duration

	// Unreleased reports whether the record is still held under our guard's nonce while the epoch is closed: release it
	// once nothing runs, or take it anew (R4c).
	Unreleased bool
	// Orphan reports whether `leader` hangs on our session while the record is not ours (R9).
	Orphan bool

	// The record, whoever's it is.
	Present bool
	Holder  string
	Held    bool // false: released
	Note    cluster.Note
	SeenFor time.Duration // how long this very version has been known here
	LedFor  time.Duration // how long its epoch has been known here
	// HolderHere is for how long the holder's key has been there without a break; 0: that is not known.
	HolderHere time.Duration
	TTL        time.Duration

	// Takeable reports whether rule R4 allows a take now; otherwise TakeIn is when it will if nothing changes, and 0
	// when waiting alone will not help. TakeWhy explains either in words.
	Takeable bool
	TakeIn   time.Duration
	TakeWhy  string
	// TakeAlone reports whether no other member may take this record by waiting: this node does not leave it to them.
	TakeAlone bool
	// HolderSilent is for how long the holder's machine has answered nothing, neither its agent nor its PostgreSQL; 0:
	// it answers in the time that it needs, or nobody asks.
	HolderSilent time.Duration
	// TakePause is how long to wait with the next take after several that failed, and TakeFailed why the last one did.
	TakePause  time.Duration
	TakeFailed string
	// NeedVotes reports whether only votes of the failsafe list are missing for a take (R13); TakeWhy says which.
	NeedVotes bool
	// Unconfirmed is what an acquisition has to wait for because the record may come from a backup (R17).
	Unconfirmed Unconfirmed
}

// Role is a PostgreSQL server's role, seen or asked for.
type Role int

// Roles.
const (
	RoleUnknown Role = iota
	RolePrimary
	RoleReplica
)

// Process is what the guard says of the postmaster.
type Process int

// Process states.
const (
	ProcessUnknown Process = iota // the guard did not answer
	ProcessNone                   // nothing runs
	ProcessRunning                // a postmaster runs under our guard
	ProcessOrphans                // the postmaster is gone, some of its children are not (hazard A4)
	ProcessForeign                // a postmaster that is not our guard's child runs in the data directory
)

// Data is what is in the data directory.
type Data int

// Data states.
const (
	DataUnknown     Data = iota
	DataEmpty            // missing or empty
	DataReady            // can be started
	DataInterrupted      // an initdb, base backup or rewind did not finish
	DataInvalid          // not a cluster this program can read
)

// Server is this node's own PostgreSQL.
type Server struct {
	Process   Process
	StartedAs Role // how the guard started or promoted what runs
	Answers   bool // SQL was answered in this look
	Starting  bool // it runs and rejects connections because it is starting up
	Role      Role // by SQL; RoleUnknown when not answered
	Data      Data
	Problem   string // why Data is unknown or invalid, a sentence
	SystemID  string // from pg_control; empty when unknown
	// Incomplete describes the unavailable parts of a data directory that is DataReady; empty: there are none.
	Incomplete string
	// LockedOut is the error with which the running server rejects the agent's login; empty: it does not.
	LockedOut string

	// Branch is this node's WAL: its history, its end, the identities of its promotions. End is 0 when unknown, as it
	// is for a crashed server whose WAL was not read yet.
	Branch cluster.Branch
	// WasPrimary reports whether pg_control was last written by a primary; CleanStop that it was shut down cleanly.
	WasPrimary, CleanStop bool

	Upstream  string // the member it is configured to stream from; empty: none, "?": a host that is no member
	Streaming bool
	// Lost reports whether the receiver has lost that member while the store was silent, so that nobody knows what
	// it has now. Alone: it has found it again by itself since.
	Lost, Alone bool
	// Missing says which WAL this replica needs next and cannot get any more, in a sentence; empty: none, as far as is
	// known. NoCopy is why no new copy can be made either; empty: one can.
	Missing, NoCopy string
	ReplayPaused    bool
	Replayed        wal.LSN // replay position of a running standby; otherwise 0
	// Barred reports whether this replica receives nothing from the lease's holder since Branch.End was read, and will
	// not before the record has changed (rule R15).
	Barred bool
	// Slots are logical slots that come to this replica, or go, only when it is restarted, which is to be done now;
	// empty: none.
	Slots string
	// DownFor is how long PostgreSQL has not been running or answering while this node leads; 0 when it is well.
	DownFor time.Duration

	// Reading reports whether this standby is still replaying the WAL that it was started with, which may end beyond
	// Branch.End.
	Reading  bool
	Rollback Rollback

	Restore Restore
	Outside bool // the data is another cluster's, and no promotion of this one has come along since

	Version        int  // server_version_num; 0: unknown
	PendingRestart bool // a parameter waits for a restart
	// TooLow says which parameter of this standby is lower than its primary's, so that PostgreSQL has paused the replay
	// and waits for a restart (reference section 4.6); empty: none.
	TooLow string
	// StandbyLost is how long ago a standby that streamed from here was gone; 0: none was.
	StandbyLost time.Duration
	// Due reports whether an operator's request stopped it and that it has not come back since: it is started again, in
	// pause and after a restart of the agent too.
	Due bool
	// StartLimit is how long the operator's restart gives it to start; 0: primary_start_timeout.
	StartLimit time.Duration
}

// RestartRequest is an operator's request to restart PostgreSQL, and its conditions (reference sections 2.8, 5.21).
type RestartRequest struct {
	In      time.Duration // until it is due, by the wall clock; 0: now
	Role    string        // primary, replica, standby_leader; empty: any
	Below   int           // only while server_version_num is lower; 0: any
	Pending bool          // only while a parameter waits for a restart
	// Happened reports whether PostgreSQL was started anew since a scheduled restart was asked for.
	Happened bool
}

// ReinitRequest is an operator's request to make the replica anew (reference section 5.5).
type ReinitRequest struct {
	Force      bool // a task that runs is cancelled
	FromLeader bool // the leader is copied, whoever else offers itself
	Copying    bool // its copy was begun
}

// Line is what the leading member says of its WAL over the replication protocol.
type Line struct {
	Member   string // who was asked; empty: nobody
	Known    bool
	Problem  string // why not
	Age      time.Duration
	SystemID string
	Replica  bool // it is in recovery: not promoted yet
	Branch   cluster.Branch
	// Ahead reports whether this node had more WAL on the primary's timeline before it asked than the primary reported.
	Ahead    bool
	Compared bool         // it was looked whether its timeline begins with the record that it begins with here
	Other    wal.Timeline // of another cluster: a promotion under a number that this node's WAL has for another one
}

// Peer is what another member said when it was asked over HTTP (GET of its api_url).
type Peer struct {
	Name       string
	Asked      bool          // an answer was waited for at all
	Answered   bool          // false with Asked: unreachable
	Age        time.Duration // since the question was sent
	InRecovery bool
	Running    bool // its PostgreSQL answered it
	End        wal.Position
	Replayed   wal.LSN // replay position of a running standby; 0 if unknown
	Tags       cluster.Tags
	Unfit      bool          // it says that it cannot lead (watchdog_failed, an unsupported setting)
	EndAge     time.Duration // how old End was when it answered; only pgregent members say; 0 otherwise
	Reading    bool          // it has been started and still reads its own WAL, which may end beyond End
	StoreAge   time.Duration // since it last heard from the store; only pgregent members say; 0 otherwise
	Patroni    bool          // not a pgregent member
	Says       string        // why it is unfit, or does not answer, for people; empty: not known
	HoldsLease bool          // it reports an open epoch; only pgregent members say
	Voteless   bool          // it lost its memory of promises (lease rule R14)
	RolledBack bool          // it reports that it has lost WAL; see RolledBack
	// Barred and MissesLeader are what Server.Barred and Lease.HolderSilent say there.
	Barred, MissesLeader bool
	Connected            bool // it streams from this node's PostgreSQL right now
	Promotions           []cluster.Promotion
	History              wal.History
}

// TaskKind names a long action.
type TaskKind string

// Tasks. Each is started by the action of the same name.
const (
	TaskNone         TaskKind = ""
	TaskInitdb       TaskKind = "initdb"
	TaskClone        TaskKind = "clone"
	TaskRewind       TaskKind = "rewind"
	TaskStartPrimary TaskKind = "start primary"
	TaskStartReplica TaskKind = "start replica"
	TaskPromote      TaskKind = "promote"
	TaskDemote       TaskKind = "demote"
	TaskFence        TaskKind = "fence"
	TaskStop         TaskKind = "stop"
	TaskMeasure      TaskKind = "measure wal"
	TaskRestart      TaskKind = "restart"
	TaskBar          TaskKind = "stop receiving"
)

// Task is the long action that runs beside the loop.
type Task struct {
	Kind   TaskKind
	Member string // clone, rewind, start replica: the other side; demote: the target
	For    time.Duration
	// StalledFor is how long a promotion has gone without replay progress. It is 0 for other tasks.
	StalledFor time.Duration
}

// Outcome is how the last task ended; it stays until another one ends.
type Outcome struct {
	Kind   TaskKind
	Member string
	Ago    time.Duration
	Failed string // empty: it succeeded
	// Impossible reports whether repeating it cannot help (pg_rewind that needs a clone instead, a promotion that
	// pre_promote refused).
	Impossible bool
	Damaged    bool // a start failed for the data directory itself, so that a new copy may help
	Times      int  // how often in a row this kind of task has failed
}

// peerFresh is the age from which an answer does not decide an election any more.
const peerFresh = 2 * time.Second

// peersFresh reports whether every other member was asked a moment ago, whether it answered or not.
func peersFresh(v View) bool {
	return !slices.ContainsFunc(v.Peers, func(p Peer) bool { return !p.Asked || p.Age > peerFresh })
}

func peer(v View, name string) (Peer, bool) {
	i := slices.IndexFunc(v.Peers, func(p Peer) bool { return p.Name == name })
	if i < 0 {
		return Peer{}, false
	}
	return v.Peers[i], true
}
