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
//   - It holds a commit whose wait for a standby was canceled, until a standby has it (the setting commit_hold).
//   - It suspends the primary's sessions, and removes its addresses, before the synchronous standbys may replace it.
//   - It shortens the deadline when the wall clock jumps forward, because the machine may have been paused.
//   - If the agent is killed and does not return, it shuts the primary down gracefully, closes the epoch and starts a
//     program that releases the lease (Options.AwaitAgent).
//
// Optional fencing mechanisms are used where the host supports them: a dedicated cgroup that is killed as a whole,
// admission control with nftables, a PID namespace and a watchdog device. The node's status lists the active
// mechanisms and the guarantee that they give.
//
// The guard does not contact the DCS, run SQL or make HA decisions; it only rejects requests and stops the server.
// Package fencerules is its state machine, and this package performs the effects.
//
// A program that embeds a node calls [Main] first in main and sets [Options] in ha.Config.Fence; the node starts and
// controls the guard. The guard runs only on Linux. On other systems the package compiles, but a node cannot run.
package fence

import (
	"net/netip"
	"time"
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
	// lease to expire. It does not apply after a graceful exit of the agent, or while the cluster is paused.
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
