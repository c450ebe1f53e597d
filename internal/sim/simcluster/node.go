package simcluster

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
)

// Node is one machine: a clock, a data directory, and the programs that run now. host is the machine, name the member
// name in its configuration; they differ only where a story gives two machines one name (hazard A15).
type Node struct {
	w     *World
	host  string
	name  string
	index int

	// The clock: clock(t) = base + (t-anchor)*rate.
	base, anchor time.Duration
	rate         float64

	nonces    []string // of this machine's guards, the last one included
	guards    int      // how many there were
	boots     int
	lost      bool // the machine has lost its power, and has not come back
	instances int
	disk      disk
	files     map[string][]byte // what the agent keeps beside the data directory
	ended     error             // why the last server could not be started, or ended by itself
	pg        server
	orphans   []*statement // busy backends of a postmaster that was killed
	guard     *guard       // the one that lives, or the last one
	agent     *agent
	releaser  *agent        // gives back the lease of an agent that was killed
	isPatroni bool          // which program is installed
	outside   bool          // it belongs to another cluster, and has no agent
	patroniAt time.Duration // when Patroni was last started

	tags cluster.Tags

	unmounted bool // the file system of a tablespace is not mounted

	alone     bool   // cut from everything
	cutStore  bool   // cut from the store
	cut       uint64 // bit i: cut from the node with index i
	slowStore time.Duration
	loseReply int
	walDelay  time.Duration
	deaf      time.Duration // until then the receiver stands still: connected, and it takes nothing in
	missed    bool          // a watch event fell into a cut
	fail      []string
	broken    broken

	pendingRestart   bool // a parameter waits for a restart
	starved          bool // the WAL that it needs next is gone
	tooLow           bool // a parameter is lower than the primary's: the replay is paused
	checkpointPanics bool // every checkpoint crashes the server
	replay           replayFault

	snapshot            *snapshot     // nil: none was taken
	rolledBackAt        time.Duration // 0: never
	namesBeforeRollback *syncNames    // nil once the agent has set synchronous_standby_names again
	runsRolledBack      int           // the life of the server whose WAL was rolled back while it ran

	// For the invariants.
	believed      belief
	wasHelpless   bool
	helplessUntil time.Duration // when somebody was able to act again, or now
}

// AddNode adds a machine with an empty data directory and starts its programs.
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

// clock is CLOCK_BOOTTIME of this node.
func (n *Node) clock() time.Duration {
	d := n.w.now - n.anchor
	if n.rate != 1 {
		d = time.Duration(float64(d) * n.rate)
	}
	return n.base + d
}

// real is how much real time passes while d passes on the node's clock, rounded up: a timer never fires early.
func (n *Node) real(d time.Duration) time.Duration {
	if n.rate == 1 {
		return d
	}
	return time.Duration(float64(d)/n.rate) + 1
}

// realAt is when the node's clock shows at.
func (n *Node) realAt(at time.Duration) time.Duration { return n.w.now + n.real(at-n.clock()) }

// drift changes the clock's rate from now on.
func (n *Node) drift(rate float64) {
	n.base, n.anchor, n.rate = n.clock(), n.w.now, rate
	if n.guard != nil && !n.guard.dead {
		n.guard.rearm()
	}
}

// take reports whether the story wants the next operation of this kind to fail.
func (n *Node) take(kind string) bool {
	for i, k := range n.fail {
		if k == kind {
			n.fail = append(n.fail[:i], n.fail[i+1:]...)
			return true
		}
	}
	return false
}

// nodeOf is the machine that the member's record points to, as far as the store knows it.
func (w *World) nodeOf(member string) *Node {
	var found *Node
	for _, n := range w.nodes {
		if n.name == member && (found == nil || n.Up() && !found.Up()) {
			found = n
		}
	}
	return found
}

// uptime is how long a machine takes to start its programs.
const uptime = time.Millisecond

// Start starts the node's programs: all of them after Kill, the agent alone after KillAgent.
func (n *Node) Start() {
	if n.outside {
		return
	}
	if !n.isPatroni {
		if n.lost { // the clock counts from the boot
			n.lost, n.boots, n.base, n.anchor, n.believed = false, n.boots+1, uptime, n.w.now, belief{}
		}
		n.reopenGuard()
	}
	if n.agent == nil {
		n.startAgent()
	}
}

// watched tells the agent what changed, and wakes it when that is a key that the loop watches.
func (n *Node) watched(before []dcs.Item) {
	wakes, follows := n.changedKey(before), n.w.opt.Follows && !n.isPatroni
	switch {
	case n.agent == nil || !wakes && !follows:
	case !n.storeLink():
		n.missed = n.missed || wakes
	case follows:
		a, now, record := n.agent, n.w.store.now(), n.changedRecord(before)
		a.post(n.w.trip(), func() {
			a.store.shows(now)
			if wakes && a.changed != nil {
				a.run(func() { a.changed(record) })
			}
		})
	default:
		n.agent.post(n.w.trip(), n.wake)
	}
}

// changedRecord reports whether the lease record has changed, and no other key that wakes a member.
func (n *Node) changedRecord(before []dcs.Item) bool {
	i := slices.IndexFunc(before, func(it dcs.Item) bool { return it.Key == lease.KeyLease })
	if i < 0 {
		return false
	}
	rest := slices.Clone(before)
	rest[i] = n.w.store.item(lease.KeyLease)
	return !n.changedKey(rest)
}

// wake makes the loop look.
func (n *Node) wake() {
	if a := n.agent; a != nil && a.changed != nil {
		a.run(func() { a.changed(false) })
	}
}

// changedKey compares the keys that wake a member; Patroni members watch `leader` and `failover`.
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

// Host is the machine's name.
func (n *Node) Host() string { return n.host }

// Up reports whether the node's agent runs, or its Patroni.
func (n *Node) Up() bool { return n.agent != nil }

// Stopped reports whether no postmaster runs on the node.
func (n *Node) Stopped() bool { return n.pg.state == pgStopped }

// RunsPatroni says which program is installed.
func (n *Node) RunsPatroni() bool { return n.isPatroni }
