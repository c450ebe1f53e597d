package agent

import (
	"context"
	"errors"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Deps holds a node's dependencies. The node calls them under its Host, so they must yield while they block.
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

// The adapters below wrap a node's production dependencies so that every blocking call goes through Host.Call, which
// releases the node's lock. They must not embed what they wrap: a promoted method would block with the lock held.
// Without embedding, a method that is added to an interface does not compile until its adapter has it.

type storeAdapter struct {
	client *dcs.Client
	host   sched.Host
}

func (s storeAdapter) Read(ctx context.Context) (dcs.Snapshot, error) {
	return sched.Call(s.host, func() (dcs.Snapshot, error) { return s.client.Read(ctx) })
}

func (s storeAdapter) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	return sched.Call(s.host, func() (dcs.Result, error) { return s.client.Commit(ctx, txn) })
}

func (s storeAdapter) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	session, err := sched.Call(s.host, func() (dcs.Session, error) { return s.client.OpenSession(ctx, ttl) })
	if err != nil {
		return nil, err
	}
	return sessionAdapter{session, s.host}, nil
}

func (s storeAdapter) Limits() dcs.Limits { return s.client.Limits() }

func (s storeAdapter) Stats() dcs.Stats { return s.client.Stats() }

func (s storeAdapter) Problems() map[string]string { return s.client.Problems() }

var _ dcs.Follower = storeAdapter{}

func (s storeAdapter) Followed() (snap dcs.Snapshot, age time.Duration, ok bool) {
	return s.client.Followed()
}

type sessionAdapter struct {
	session dcs.Session
	host    sched.Host
}

func (s sessionAdapter) ID() string { return s.session.ID() }

func (s sessionAdapter) TTL() time.Duration { return s.session.TTL() }

func (s sessionAdapter) Close(ctx context.Context) error {
	return sched.CallErr(s.host, func() error { return s.session.Close(ctx) })
}

func (s sessionAdapter) Renew(ctx context.Context) error {
	return sched.CallErr(s.host, func() error { return s.session.Renew(ctx) })
}

func (s sessionAdapter) Renewed() (ago time.Duration, ok bool) {
	if r, by := s.session.(dcs.RenewedByWrites); by {
		return r.Renewed()
	}
	return 0, false
}

// peersGrace replaces sched.UserCodeGrace for requests to members, because elections wait for them.
const peersGrace = 20 * time.Millisecond

type peersAdapter struct {
	peers Peers
	host  sched.Host
}

func (p peersAdapter) Status(ctx context.Context, apiURL string) (api.Status, error) {
	return sched.CallUserCode(ctx, p.host, peersGrace, func() (api.Status, error) { return p.peers.Status(ctx, apiURL) })
}

// Events fetches a member's events if the client supports that. Only overviews wait for it.
func (p peersAdapter) Events(ctx context.Context, apiURL string, since time.Time,
	newest int) (events.Lines, error) {
	able, ok := p.peers.(eventSource)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	return sched.CallUserCode(ctx, p.host, peersGrace, func() (events.Lines, error) {
		return able.Events(ctx, apiURL, since, newest)
	})
}

func (p peersAdapter) Post(ctx context.Context, url string, body []byte) (text string, code int, err error) {
	type answer struct {
		text string
		code int
	}
	got, err := sched.CallUserCode(ctx, p.host, peersGrace, func() (a answer, err error) {
		a.text, a.code, err = p.peers.Post(ctx, url, body)
		return a, err
	})
	return got.text, got.code, err
}

type guardAdapter struct {
	guard Guard
	host  sched.Host
}

func (g guardAdapter) State(ctx context.Context) (fence.State, error) {
	return sched.Call(g.host, func() (fence.State, error) { return g.guard.State(ctx) })
}

func (g guardAdapter) Start(ctx context.Context, req fence.StartRequest) (int, error) {
	return sched.Call(g.host, func() (int, error) { return g.guard.Start(ctx, req) })
}

func (g guardAdapter) Stop(ctx context.Context, mode fence.Mode) error {
	return sched.CallErr(g.host, func() error { return g.guard.Stop(ctx, mode) })
}

func (g guardAdapter) Adopt(ctx context.Context, pid int) error {
	return sched.CallErr(g.host, func() error { return g.guard.Adopt(ctx, pid) })
}

func (g guardAdapter) OpenEpoch(ctx context.Context, t fence.Term) error {
	return sched.CallErr(g.host, func() error { return g.guard.OpenEpoch(ctx, t) })
}

func (g guardAdapter) Extend(ctx context.Context, t fence.Term) error {
	return sched.CallErr(g.host, func() error { return g.guard.Extend(ctx, t) })
}

func (g guardAdapter) Retire(ctx context.Context, epoch uint64) (fence.Proof, error) {
	return sched.Call(g.host, func() (fence.Proof, error) { return g.guard.Retire(ctx, epoch) })
}

func (g guardAdapter) CloseEpoch(ctx context.Context, epoch uint64) error {
	return sched.CallErr(g.host, func() error { return g.guard.CloseEpoch(ctx, epoch) })
}

func (g guardAdapter) AllowPromote(ctx context.Context, epoch uint64) error {
	return sched.CallErr(g.host, func() error { return g.guard.AllowPromote(ctx, epoch) })
}

func (g guardAdapter) Shutdown(ctx context.Context) error {
	return sched.CallErr(g.host, func() error { return g.guard.Shutdown(ctx) })
}

func (g guardAdapter) Events() <-chan fence.Event { return g.guard.Events() }

func (g guardAdapter) Close() error { return g.guard.Close() }

type postgresAdapter struct {
	pg   postgres.Controller
	host sched.Host
}

func (c postgresAdapter) Paths() postgres.Paths { return c.pg.Paths() }

func (c postgresAdapter) Close() error { return sched.CallErr(c.host, c.pg.Close) }

func (c postgresAdapter) Observe(ctx context.Context) (s postgres.Status) {
	c.host.Call(func() { s = c.pg.Observe(ctx) })
	return s
}

func (c postgresAdapter) ObserveCached(ctx context.Context) (s postgres.Status) {
	c.host.Call(func() { s = c.pg.ObserveCached(ctx) })
	return s
}

func (c postgresAdapter) WALEnd(ctx context.Context) (wal.Position, error) {
	return sched.Call(c.host, func() (wal.Position, error) { return c.pg.WALEnd(ctx) })
}

func (c postgresAdapter) FlushEnd(ctx context.Context, end wal.Position) (wal.LSN, error) {
	return sched.Call(c.host, func() (wal.LSN, error) { return c.pg.FlushEnd(ctx, end) })
}

func (c postgresAdapter) Identify(ctx context.Context, from postgres.Source) (postgres.TimelineInfo, error) {
	return sched.Call(c.host, func() (postgres.TimelineInfo, error) { return c.pg.Identify(ctx, from) })
}

func (c postgresAdapter) SetSyncStandbys(ctx context.Context, names string) (wal.LSN, error) {
	return sched.Call(c.host, func() (wal.LSN, error) { return c.pg.SetSyncStandbys(ctx, names) })
}

func (c postgresAdapter) CheckWAL(ctx context.Context, from postgres.Source, at wal.Position) error {
	return sched.CallErr(c.host, func() error { return c.pg.CheckWAL(ctx, from, at) })
}

func (c postgresAdapter) Archive(ctx context.Context, from wal.LSN, past wal.History) ([]string, error) {
	return sched.Call(c.host, func() ([]string, error) { return c.pg.Archive(ctx, from, past) })
}

func (c postgresAdapter) Configure(ctx context.Context, s postgres.Settings, role postgres.Role,
	up postgres.Upstream) (postgres.ConfigureResult, error) {
	return sched.Call(c.host, func() (postgres.ConfigureResult, error) { return c.pg.Configure(ctx, s, role, up) })
}

func (c postgresAdapter) Command(ctx context.Context, role postgres.Role) (postgres.Command, error) {
	return sched.Call(c.host, func() (postgres.Command, error) { return c.pg.Command(ctx, role) })
}

func (c postgresAdapter) Initdb(ctx context.Context, progress func(postgres.Progress)) error {
	return sched.CallErr(c.host, func() error { return c.pg.Initdb(ctx, progress) })
}

func (c postgresAdapter) PrepareCluster(ctx context.Context) error {
	return sched.CallErr(c.host, func() error { return c.pg.PrepareCluster(ctx) })
}

func (c postgresAdapter) AbandonCluster(ctx context.Context) (string, error) {
	return sched.Call(c.host, func() (string, error) { return c.pg.AbandonCluster(ctx) })
}

func (c postgresAdapter) CheckClone(ctx context.Context, from postgres.Source) error {
	return sched.CallErr(c.host, func() error { return c.pg.CheckClone(ctx, from) })
}

func (c postgresAdapter) Clone(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) error {
	return sched.CallErr(c.host, func() error { return c.pg.Clone(ctx, from, progress) })
}

func (c postgresAdapter) PreserveDivergedWAL(ctx context.Context, fork, end wal.Position) (postgres.DivergedWAL, error) {
	return sched.Call(c.host, func() (postgres.DivergedWAL, error) { return c.pg.PreserveDivergedWAL(ctx, fork, end) })
}

func (c postgresAdapter) Rewind(ctx context.Context, from postgres.Source) error {
	return sched.CallErr(c.host, func() error { return c.pg.Rewind(ctx, from) })
}

func (c postgresAdapter) Promote(ctx context.Context) error {
	return sched.CallErr(c.host, func() error { return c.pg.Promote(ctx) })
}

func (c postgresAdapter) UnblockReplay(ctx context.Context) {
	c.host.Call(func() { c.pg.UnblockReplay(ctx) })
}

func (c postgresAdapter) ExpediteShutdown(ctx context.Context, plan postgres.Shutdown) (lingering []string) {
	c.host.Call(func() { lingering = c.pg.ExpediteShutdown(ctx, plan) })
	return lingering
}

func (c postgresAdapter) Reload(ctx context.Context) error {
	return sched.CallErr(c.host, func() error { return c.pg.Reload(ctx) })
}

func (c postgresAdapter) Checkpoint(ctx context.Context) error {
	return sched.CallErr(c.host, func() error { return c.pg.Checkpoint(ctx) })
}

func (c postgresAdapter) SyncSlots(ctx context.Context, w postgres.DesiredSlots) ([]string, error) {
	return sched.Call(c.host, func() ([]string, error) { return c.pg.SyncSlots(ctx, w) })
}

func (c postgresAdapter) CopySlots(ctx context.Context, w postgres.DesiredSlots, names []string) error {
	return sched.CallErr(c.host, func() error { return c.pg.CopySlots(ctx, w, names) })
}

func (c postgresAdapter) StopReceiving(ctx context.Context) error {
	return sched.CallErr(c.host, func() error { return c.pg.StopReceiving(ctx) })
}

func (c postgresAdapter) WaitAccepting(ctx context.Context) error {
	return sched.CallErr(c.host, func() error { return c.pg.WaitAccepting(ctx) })
}

type diskAdapter struct {
	disk Disk
	host sched.Host
}

func (d diskAdapter) Load(name string) ([]byte, error) { return d.disk.Load(name) }

func (d diskAdapter) Save(ctx context.Context, name string, b []byte) error {
	if isEvents(name) { // The event log is not worth waiting for a stalled disk.
		_, err := sched.CallUserCode(ctx, d.host, 0, func() (struct{}, error) { return struct{}{}, d.disk.Save(ctx, name, b) })
		return err
	}
	return sched.CallErr(d.host, func() error { return d.disk.Save(ctx, name, b) })
}
