package simcluster

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
)

// Node is one simulated host: a clock, a data directory, and its running processes. host is the host name and name is
// the configured member name. They differ only if a scenario gives two hosts the same member name.
type Node struct {
	w     *World
	host  string
	name  string
	index int

	// The clock: clock(t) = base + (t-anchor)*rate.
	base, anchor time.Duration
	rate         float64

	nonces     []string // of all guards of this host, including the current one
	guards     int      // number of guards started
	boots      int
	poweredOff bool // the host lost power and has not rebooted
	instances  int
	disk       disk
	files      map[string][]byte // the agent's state directory
	ended      error             // why the last server failed to start or exited unexpectedly
	pg         server
	orphans    []*statement // busy backends of a killed postmaster
	guard      *guard       // the current or most recent guard
	agent      *agent
	releaser   *agent        // releases the lease of a killed agent
	isPatroni  bool          // Patroni is installed instead of pgregent
	remote     bool          // the node belongs to a remote cluster and has no agent
	patroniAt  time.Duration // when Patroni was last started

	tags cluster.Tags

	unmounted bool // the file system of a tablespace is not mounted

	isolated            bool   // cut off from everything
	cutStore            bool   // cut off from the DCS
	cut                 uint64 // bit i is set if cut off from the node with index i
	slowStore           time.Duration
	loseReply           int
	walDelay            time.Duration
	receiverFrozenUntil time.Duration // until then, the WAL receiver is connected but receives nothing
	missedWatchEvent    bool          // a watch event was lost during a partition
	fail                []string
	broken              broken

	pendingRestart   bool // a parameter change requires a restart
	walRemoved       bool // the next WAL that it needs is no longer available
	parameterTooLow  bool // replay is paused because a parameter is lower than on the primary
	checkpointPanics bool // every checkpoint crashes the server
	replay           replayFault

	snapshot            *snapshot     // nil: none was taken
	rolledBackAt        time.Duration // 0: never
	namesBeforeRollback *syncNames    // nil once the agent has set synchronous_standby_names again
	runsRolledBack      int           // the generation of the server whose WAL was rolled back while it ran

	// State for the invariant checks.
	entitled         entitlement
	wasUnfenceable   bool
	unfenceableUntil time.Duration // the last time at which no process could fence
}

// AddNode adds a host with an empty data directory. Start starts its processes.
func (w *World) AddNode(host, member string, patroni bool) *Node {
	n := &Node{
		w: w, host: host, name: member, index: len(w.nodes), rate: 1,
		base: time.Duration(len(w.nodes)+1) * 1000 * time.Second, anchor: w.now,
		isPatroni: patroni,
	}
	n.disk.data = postgres.DataEmpty
	w.nodes = append(w.nodes, n)
	return n
}

// clock returns the node's CLOCK_BOOTTIME.
func (n *Node) clock() time.Duration {
	d := n.w.now - n.anchor
	if n.rate != 1 {
		d = time.Duration(float64(d) * n.rate)
	}
	return n.base + d
}

// toSimDuration converts a duration on the node's clock to simulated time. It rounds up, so that no timer fires early.
func (n *Node) toSimDuration(d time.Duration) time.Duration {
	if n.rate == 1 {
		return d
	}
	return time.Duration(float64(d)/n.rate) + 1
}

// toSimTime returns the simulated time at which the node's clock shows at.
func (n *Node) toSimTime(at time.Duration) time.Duration {
	return n.w.now + n.toSimDuration(at-n.clock())
}

// drift changes the clock's rate from now on.
func (n *Node) drift(rate float64) {
	n.base, n.anchor, n.rate = n.clock(), n.w.now, rate
	if n.guard != nil && !n.guard.dead {
		n.guard.rearm()
	}
}

// consumeFailure reports whether the scenario has requested a failure of this kind of operation, and removes the
// request.
func (n *Node) consumeFailure(kind string) bool {
	for i, k := range n.fail {
		if k == kind {
			n.fail = append(n.fail[:i], n.fail[i+1:]...)
			return true
		}
	}
	return false
}

// nodeOf returns the node with the given member name, preferring one whose agent is running.
func (w *World) nodeOf(member string) *Node {
	var found *Node
	for _, n := range w.nodes {
		if n.name == member && (found == nil || n.Up() && !found.Up()) {
			found = n
		}
	}
	return found
}

// uptime is how long a host takes from boot to starting its processes.
const uptime = time.Millisecond

// Start starts the node's processes: all of them after Kill, and only the agent after KillAgent.
func (n *Node) Start() {
	if n.remote {
		return
	}
	if !n.isPatroni {
		if n.poweredOff { // the clock restarts at boot
			n.poweredOff, n.boots, n.base, n.anchor, n.entitled = false, n.boots+1, uptime, n.w.now, entitlement{}
		}
		n.reopenGuard()
	}
	if n.agent == nil {
		n.startAgent()
	}
}

// deliverWatch notifies the agent of a DCS change, and wakes its HA loop if that watches the key.
func (n *Node) deliverWatch(before []dcs.Item) {
	wakes, follows := n.changedKey(before), n.w.opt.WatchCache && !n.isPatroni
	switch {
	case n.agent == nil || !wakes && !follows:
	case !n.storeLink():
		n.missedWatchEvent = n.missedWatchEvent || wakes
	case follows:
		a, now, record := n.agent, n.w.store.now(), n.changedRecord(before)
		a.post(n.w.networkDelay(), func() {
			a.store.updateCache(now)
			if wakes && a.changed != nil {
				a.run(func() { a.changed(record) })
			}
		})
	default:
		n.agent.post(n.w.networkDelay(), n.wake)
	}
}

// changedRecord reports whether the lease record is the only watched key that may have changed.
func (n *Node) changedRecord(before []dcs.Item) bool {
	i := slices.IndexFunc(before, func(it dcs.Item) bool { return it.Key == lease.KeyLease })
	if i < 0 {
		return false
	}
	rest := slices.Clone(before)
	rest[i] = n.w.store.item(lease.KeyLease)
	return !n.changedKey(rest)
}

// wake triggers an HA cycle.
func (n *Node) wake() {
	if a := n.agent; a != nil && a.changed != nil {
		a.run(func() { a.changed(false) })
	}
}

// changedKey reports whether a watched key has changed. Patroni members do not watch the lease key.
func (n *Node) changedKey(before []dcs.Item) bool {
	old := dcs.Snapshot{Items: before}
	for _, key := range [...]string{
		lease.KeyLease, lease.KeyLeader, cluster.KeyFailover, cluster.KeyConfig, cluster.KeySync, cluster.KeyInitialize,
	} {
		if n.isPatroni && key == lease.KeyLease {
			continue
		}
		it, _ := old.Item(key)
		if it.Version != n.w.store.item(key).Version {
			return true
		}
	}
	return false
}

// Host returns the host name.
func (n *Node) Host() string { return n.host }

// Up reports whether the node's agent, or Patroni, is running.
func (n *Node) Up() bool { return n.agent != nil }

// Stopped reports whether no postmaster runs on the node.
func (n *Node) Stopped() bool { return n.pg.state == pgStopped }

// RunsPatroni reports whether Patroni is installed instead of pgregent.
func (n *Node) RunsPatroni() bool { return n.isPatroni }
