// Package fence ensures that PostgreSQL runs as a primary only while its lease is valid. It provides the guard, a small
// process that is the parent of the postmaster, outlives the agent, and holds the epoch and its deadline.
//
// The guard does the following on its own, whatever happens to the agent (see docs/internals/arguments.md):
//
//   - It stops the primary in stages: a fast shutdown up to a second before the deadline, an immediate shutdown at the
//     deadline, and 200 ms later SIGKILL until no process remains. If there are too many sessions to exit in time, they
//     are sent SIGSTOP instead and killed halfway to the deadline.
//   - It sets a kernel timer that kills a frozen or starved guard 300 ms after the deadline. The guard's death sends
//     SIGQUIT to the postmaster, which terminates its sessions.
//   - It starts or promotes a primary only in the open epoch and before its deadline. Epochs only increase, and a
//     closed epoch never reopens.
//   - It keeps standby.signal in the data directory, so that a manually started server is read-only. While a start
//     as a primary or a promotion needs that file to be absent, a manual start fails if the controller is postgres/local.
//   - It shortens the deadline when the wall clock jumps forward, because the machine may have been paused.
//   - If the agent is killed and does not return, it shuts the primary down gracefully, closes the epoch and starts a
//     program that releases the lease (Options.AwaitAgent).
//
// Optional fencing mechanisms are used where the host supports them: a dedicated cgroup that is killed as a whole,
// admission control with nftables, a PID namespace and a watchdog device. State lists the active mechanisms and the
// guarantee that they give.
//
// The guard does not contact the DCS, run SQL or make HA decisions; it only rejects requests and stops the server.
// Package fencerules is its state machine, and this package performs the effects.
//
// A program that embeds a node calls [Main] first in main and sets [Options] in ha.Config.Fence; the node starts and
// controls the guard. The guard runs only on Linux. On other systems the package compiles, but [Open] fails.
package fence

import (
	"errors"
	"net/netip"
	"time"

	"github.com/pgregent/pgregent/ha/fence/guardapi"
	"github.com/pgregent/pgregent/internal/core/fencerules"
)

// Aliases of the types in package guardapi.
type (
	// Mode is how a postmaster is stopped.
	Mode = guardapi.Mode
	// Term is an epoch with its deadline.
	Term = guardapi.Term
	// Postmaster describes the guarded postmaster.
	Postmaster = guardapi.Postmaster
	// Exit is the exit status of a postmaster.
	Exit = guardapi.Exit
	// Proof is the evidence that no write of an epoch can be acknowledged any more.
	Proof = guardapi.Proof
	// Event is an asynchronous notification from the guard.
	Event = guardapi.Event
	// EventKind is the type of an Event.
	EventKind = guardapi.EventKind
)

// Modes, proofs and events.
const (
	ModeFast      = guardapi.ModeFast
	ModeImmediate = guardapi.ModeImmediate
	ModeKill      = guardapi.ModeKill

	ProofEmpty    = guardapi.ProofEmpty
	ProofShutdown = guardapi.ProofShutdown

	EventExit      = guardapi.EventExit
	EventEmpty     = guardapi.EventEmpty
	EventFenced    = guardapi.EventFenced
	EventPrimary   = guardapi.EventPrimary
	EventClockJump = guardapi.EventClockJump
	EventGuardLost = guardapi.EventGuardLost
)

// idleExitTimeout is how long a guard without a server and without an agent waits before it exits.
const idleExitTimeout = 30 * time.Second

// Options configure the guard. The agent sends them each time it connects.
type Options struct {
	// DataDir is the guarded data directory. Processes that an earlier guard left in it are killed immediately.
	DataDir string `json:"data_dir,omitempty"`
	// Program is the base name of the server executable. The default is postgres.
	Program string `json:"program,omitempty"`
	// Cgroup runs PostgreSQL in a dedicated cgroup where possible.
	Cgroup bool `json:"cgroup,omitempty"`
	// AdmissionPort is the TCP port that nftables blocks at the deadline. Zero disables admission control.
	AdmissionPort int `json:"admission_port,omitempty"`
	// PIDNamespace starts the postmaster as the init process of a PID namespace, so that the kernel kills all its
	// processes when the guard dies. It requires CAP_SYS_ADMIN. The process IDs that PostgreSQL reports, including the
	// one that pg_ctl reads, are then meaningless outside the namespace.
	PIDNamespace bool `json:"pid_namespace,omitempty"`
	// Addresses are IP addresses that follow the primary. The guard removes them when this host no longer runs a
	// primary, even if the agent is dead. This requires CAP_NET_ADMIN.
	Addresses []netip.Addr `json:"addresses,omitempty"`
	Watchdog  Watchdog     `json:"watchdog,omitzero"`
	// AwaitAgent is how long the guard of a primary waits for a new agent after the agent was killed. It then performs
	// a fast shutdown, closes the epoch and starts Release, so that another member can take over immediately. If
	// AwaitAgent is zero or Release is empty, the primary runs until its deadline and the other members wait for the
	// lease to expire. It does not apply after Guard.Close or while the cluster is paused.
	AwaitAgent time.Duration `json:"await_agent,omitempty"`
	// Release is the program that releases the lease of an epoch that the guard closed without an agent. It gets the
	// epoch from ClosedEpochFromEnv, and is killed after 20 seconds.
	Release Program `json:"release,omitzero"`
}

// agentGracePeriod returns AwaitAgent, or 0 if there is no Release program.
func (o *Options) agentGracePeriod() time.Duration {
	if len(o.Release.Args) == 0 {
		return 0
	}
	return o.AwaitAgent
}

// Watchdog configures a device that resets the machine unless it receives keepalives, like Patroni's watchdog section.
type Watchdog struct {
	Mode   string `json:"mode,omitempty"`   // "off" or empty, "automatic" (use it if available), or "required"
	Device string `json:"device,omitempty"` // default: /dev/watchdog
	// Margin is subtracted from the lease TTL to get the watchdog timeout. A negative value selects half the TTL.
	Margin time.Duration `json:"margin,omitempty"`
	// Testing treats the device as a FIFO that a test reads.
	Testing bool `json:"testing,omitempty"`
}

// Values of Watchdog.Mode.
const (
	WatchdogOff       = "off"
	WatchdogAutomatic = "automatic"
	WatchdogRequired  = "required"
)

// State is the status that the guard reports.
type State struct {
	Version int `json:"version"` // protocol version
	PID     int `json:"pid"`

	// Nonce is a random ID that the guard generates at startup. The lease record holds it to identify the holder's
	// guard.
	Nonce string `json:"nonce"`

	// PreviousNonces holds the nonces of previous guards in this directory. They and the servers they started are gone.
	PreviousNonces []string      `json:"previous_nonces,omitempty"`
	BootID         string        `json:"boot_id"`
	Epoch          uint64        `json:"epoch"` // the last epoch opened; 0 before the first
	Open           bool          `json:"open"`
	Deadline       time.Duration `json:"deadline"`
	Postmaster     Postmaster    `json:"postmaster"`
	Orphans        int           `json:"orphans"` // processes that outlived the postmaster
	LastExit       Exit          `json:"last_exit"`
	Memo           string        `json:"memo,omitempty"` // Term.Memo as last sent by an agent
	// Mechanisms lists the active fencing mechanisms.
	Mechanisms []Mechanism `json:"mechanisms,omitempty"`
	// Bounded reports whether a primary stops by the deadline whatever happens to the agent.
	Bounded bool `json:"bounded"`
	// Guarantee describes what the active mechanisms guarantee.
	Guarantee string `json:"guarantee,omitempty"`
	// Problem explains why a requested mechanism is not active.
	Problem string `json:"problem,omitempty"`
}

// Mechanism is a fencing mechanism.
type Mechanism string

// The fencing mechanisms, from the first to act to the last resort.
const (
	MechanismDeadline Mechanism = "deadline" // the guard stops the server in stages
	// MechanismKernelTimer kills a guard that is frozen past the deadline, and PostgreSQL with it.
	MechanismKernelTimer  Mechanism = "kernel-timer"
	MechanismCgroup       Mechanism = "cgroup-kill"   // one write kills all PostgreSQL processes
	MechanismAdmission    Mechanism = "admission"     // the kernel drops the packets of TCP clients
	MechanismPIDNamespace Mechanism = "pid-namespace" // the kernel kills all PostgreSQL processes when the guard dies
	MechanismWatchdog     Mechanism = "watchdog"      // the machine is reset
)

// StartRequest describes a postmaster to start.
type StartRequest struct {
	Path string   `json:"path"`
	Args []string `json:"args"` // without the program name
	Env  []string `json:"env"`
	Dir  string   `json:"dir"` // the data directory
	Log  string   `json:"log"` // file that output is appended to; empty: the guard's own output
	// Primary starts the server as a primary: the guard removes standby.signal first. Epoch must be open and its
	// deadline must not have passed.
	Primary bool   `json:"primary"`
	Epoch   uint64 `json:"epoch"`
}

// Errors returned by Open and Guard; test for them with errors.Is.
var (
	ErrRunning   = fencerules.ErrRunning
	ErrNoEpoch   = fencerules.ErrNoEpoch
	ErrGuardLost = errors.New("lost the connection to the guard")
	ErrInUse     = errors.New("another agent is connected to the guard")
	ErrVersion   = errors.New("guard protocol version mismatch")
	ErrNoMain    = errors.New("the executable cannot run as the guard because its main function does not call " +
		"fence.Main(): call it first in main, or configure a separate guard program")
	ErrWatchdog = errors.New("the watchdog is required but unavailable")
)
