package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
)

// Deps holds a node's dependencies. Their methods may block: NewOn wraps them in adapters that yield the Host during
// each call.
type Deps struct {
	Host     sched.Host
	Store    Store
	Postgres postgres.Controller
	Peers    Peers
	Machine  Machine
	Scripts  Scripts // may be nil
	// Disk holds persistent state. Votes is the same disk for failsafe grants and votes. It is used without the host,
	// so that members get a response whatever the node is doing.
	Disk, Votes Disk
	// Trusted declares that Peers and Disk never panic, and return as soon as their context is done, as the simulator's
	// do. Calls to them then need no separate activity that the node can abandon.
	Trusted bool
	// Watch starts to report DCS changes until ctx is done. It returns a function that waits until the watch has ended.
	Watch func(ctx context.Context, changed func(record bool)) (ended func())
	// Instance uniquely identifies this node. PID is the ID of its process.
	Instance string
	PID      int
	// Decide replaces policy.Decide, for example to observe decisions. It may be nil.
	Decide func(policy.View, policy.Config) policy.Decision
	// Decode is the Decode method of a Decoder that nodes can share if they never run concurrently, as in a simulation.
	// If nil, the node uses its own.
	Decode func(dcs.Snapshot) cluster.Cluster
}

// Store is the part of dcs.Client that the node uses.
type Store interface {
	// Follower provides the snapshot that the client's watch maintains.
	dcs.Follower
	// Read is dcs.Store.Read.
	Read(ctx context.Context) (dcs.Snapshot, error)
	// Commit is dcs.Store.Commit.
	Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error)
	// OpenSession is dcs.Store.OpenSession.
	OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error)
	// Limits is dcs.Store.Limits.
	Limits() dcs.Limits
	// Stats returns the client's counters.
	Stats() dcs.Stats
	// Problems returns the current DCS problems by subject, one sentence each.
	Problems() map[string]string
}

// Machine provides access to the processes of the local machine.
type Machine interface {
	// OpenGuard connects to the guard, starting it if necessary.
	OpenGuard(ctx context.Context) (Guard, error)
	// Listen starts to forward the guard's events to noticed, until the guard exits or ctx is done.
	Listen(ctx context.Context, g Guard, noticed func(fence.Event))
	// GuardAlive reports whether the guard process exists.
	GuardAlive(pid int) bool
	// FindPostmaster returns the postmaster that runs in the data directory.
	FindPostmaster() (pid int, ok bool)
	// KillAll kills all processes of the data directory, bypassing the guard.
	KillAll() error
}

// Disk stores small files.
type Disk interface {
	// Load returns the content last saved under name, or an error that wraps fs.ErrNotExist.
	Load(name string) ([]byte, error)
	// Save returns once the file would survive a power failure. It changes nothing after ctx is done.
	Save(ctx context.Context, name string, b []byte) error
}
