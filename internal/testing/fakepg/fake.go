// Package fakepg provides an in-memory postgres.Controller for tests of the HA loop.
package fakepg

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Fake is an in-memory postgres.Controller. Its server runs once its Command has been passed to Launch. Operations
// complete instantly: Initdb creates a cluster, Clone copies another Fake's, and Promote starts a new timeline. A
// running replica whose upstream is a running Fake always reports the upstream's position.
//
// Tests change its state with UpdateState, inject faults with FailMethod and DelayMethod, and inspect it with Calls.
//
// Fake is safe for concurrent use and works inside a testing/synctest bubble. It does not model replication: there is
// no lag, and histories are compared only by timeline number.
type Fake struct {
	mu             sync.Mutex
	createdAt      time.Time
	state          FakeState
	process        *FakeProcess
	peers          map[string]*Fake
	errorsByMethod map[string]error
	delaysByMethod map[string]time.Duration
	calls          []Call
	settings       postgres.Settings
	paths          postgres.Paths
}

// FakeState is the state of a Fake's data directory and server. Change it with UpdateState.
type FakeState struct {
	Data             postgres.DataState
	DataErr          string
	SystemID         string
	Control          postgres.ControlState
	HasStandbySignal bool // standby.signal exists

	Timeline wal.Timeline
	LSN      wal.LSN
	History  wal.History

	Role            postgres.Role     // of the running server
	Upstream        postgres.Upstream // as configured
	Partitioned     bool              // the replica cannot reach its upstream
	Hung            bool              // the server is running but does not respond
	Disks           []postgres.Disk
	Indicators      *feature.Indicators
	StartFailure    string             // if set, the server exits at startup with this message
	Slots           map[string]wal.LSN // physical slots
	LogicalSlots    map[string]wal.LSN
	ArchivedLSN     wal.LSN  // reported by a primary; 0: archiving is off
	SegmentSize     uint64   // reported as Control.WALSegmentSize
	MissingWALFiles []string // the files that ArchiveInheritedWAL reports as missing

	ReplayPaused     bool          // only reported; replay continues
	ReplayLag        wal.LSN       // subtracted from the reported replay position
	ReceiverStalled  bool          // the WAL receiver stays connected, but receives nothing
	ApplyDelay       time.Duration // only reported
	SyncStandbyNames string
	SyncCommit       string // empty: as the settings have it

	StartupDelay time.Duration // time from Launch until the server responds
	NextSystemID string        // the system identifier that Initdb assigns
	Version      int
	Upgrade      feature.UpgradeState
}

// Call records one call of a Fake's method.
type Call struct {
	Method string // "Promote"
	Detail string // the main argument, such as the role or the source's name
	At     time.Duration
}

var _ postgres.Controller = (*Fake)(nil)

// NewFake returns a Fake with an empty data directory.
func NewFake() *Fake {
	return &Fake{
		createdAt: time.Now(), peers: map[string]*Fake{}, errorsByMethod: map[string]error{}, delaysByMethod: map[string]time.Duration{},
		paths: postgres.Paths{DataDir: "/nonexistent/pgregent-fake"},
		state: FakeState{Data: postgres.DataEmpty, NextSystemID: "7000000000000000001", Version: 150000,
			Slots: map[string]wal.LSN{}, LogicalSlots: map[string]wal.LSN{}},
	}
}

// ConnectPeers lets fakes reach each other under their names, as sources and upstreams.
func ConnectPeers(fakes map[string]*Fake) {
	for _, f := range fakes {
		f.mu.Lock()
		for name, peer := range fakes {
			f.peers[name] = peer
		}
		f.mu.Unlock()
	}
}

// SetPaths sets the result of Paths. The default has only a DataDir, which does not exist.
func (f *Fake) SetPaths(p postgres.Paths) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.paths = p
}

// UpdateState calls change with the Fake's lock held, so change must not call the Fake's methods.
func (f *Fake) UpdateState(change func(*FakeState)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.state)
}

// State returns a copy of the state.
func (f *Fake) State() FakeState {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.state
	s.Slots, s.LogicalSlots = maps.Clone(s.Slots), maps.Clone(s.LogicalSlots)
	return s
}

// WriteWAL advances a running primary's position by n bytes. It returns false if the server is not a running primary.
func (f *Fake) WriteWAL(n uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.respondsToSQL() || f.state.Role != postgres.RolePrimary {
		return false
	}
	f.state.LSN += wal.LSN(n)
	return true
}

// FailMethod makes all later calls of a method return err. For Observe, err becomes Status.Err. A nil err clears the
// fault.
func (f *Fake) FailMethod(method string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.errorsByMethod[method] = err
}

// DelayMethod makes all later calls of a method block for d or until their context ends.
func (f *Fake) DelayMethod(method string, d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.delaysByMethod[method] = d
}

// Calls returns the calls so far, without Observe.
func (f *Fake) Calls() []Call {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]Call(nil), f.calls...)
}

// Settings returns the settings passed to the last Configure.
func (f *Fake) Settings() postgres.Settings {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.settings
}

// FakeProcess is the postmaster of a Fake.
type FakeProcess struct {
	killedBy  syscall.Signal
	server    *Fake
	readyAt   time.Time
	startedAt time.Time
	pid       int
	exited    chan struct{}
}

// Launch starts the server from a Command that this Fake returned. Like a second postmaster, it fails if the server is
// already running.
func (f *Fake) Launch(command postgres.Command) (*FakeProcess, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case command.Path != "fake":
		return nil, fmt.Errorf("fake: %q is not a Command of a Fake", command.Path)
	case f.process != nil:
		return nil, errors.New("fake: lock file \"postmaster.pid\" already exists")
	case f.state.Data != postgres.DataReady:
		return nil, errors.New("fake: the data directory has no cluster")
	}
	now := time.Now()
	f.process = &FakeProcess{server: f, startedAt: now, readyAt: now.Add(f.state.StartupDelay), pid: 10000 + len(f.calls),
		exited: make(chan struct{})}
	f.state.Role, f.state.Control = postgres.RolePrimary, postgres.ControlInProduction
	if f.state.HasStandbySignal {
		f.state.Role, f.state.Control = postgres.RoleReplica, postgres.ControlInArchiveRecovery
	}
	return f.process, nil
}

// Process returns the running postmaster, or nil.
func (f *Fake) Process() *FakeProcess {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.process
}

// PID returns a process ID that is unique among this Fake's launches.
func (p *FakeProcess) PID() int { return p.pid }

// KilledBy returns SIGKILL if that signal terminated the postmaster, and 0 otherwise.
func (p *FakeProcess) KilledBy() syscall.Signal {
	p.server.mu.Lock()
	defer p.server.mu.Unlock()
	return p.killedBy
}

// Exited returns a channel that is closed when the postmaster exits.
func (p *FakeProcess) Exited() <-chan struct{} { return p.exited }

// Signal simulates a signal, with immediate effect. SIGINT and SIGTERM cause a clean shutdown, and SIGQUIT and SIGKILL
// a crash. Other signals are ignored. A hung server reacts only to SIGKILL.
func (p *FakeProcess) Signal(sig syscall.Signal) {
	p.server.mu.Lock()
	defer p.server.mu.Unlock()
	if p.server.process != p {
		return
	}
	st := &p.server.state
	switch sig {
	case syscall.SIGINT, syscall.SIGTERM:
		if st.Hung {
			return
		}
		p.server.catchUpWithUpstream()
		st.Control = postgres.ControlShutDown
		if st.Role == postgres.RoleReplica {
			st.Control = postgres.ControlShutDownInRecovery
		}
	case syscall.SIGQUIT:
		if st.Hung {
			return
		}
	case syscall.SIGKILL:
		p.killedBy = sig
	default:
		return
	}
	st.Role, st.Hung = postgres.RoleUnknown, false
	p.server.process = nil
	close(p.exited)
}

// respondsToSQL reports whether the server responds to SQL. The caller must hold the lock.
func (f *Fake) respondsToSQL() bool {
	return f.process != nil && !f.state.Hung && !time.Now().Before(f.process.readyAt)
}

// timelineInfo returns what Identify reports about this server.
func (f *Fake) timelineInfo() (postgres.TimelineInfo, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.respondsToSQL() {
		return postgres.TimelineInfo{}, postgres.ErrNotRunning
	}
	return postgres.TimelineInfo{
		SystemID: f.state.SystemID, Position: wal.Position{Timeline: f.state.Timeline, LSN: f.state.LSN},
		History: f.state.History, Replica: f.state.Role == postgres.RoleReplica,
	}, nil
}

// catchUpWithUpstream advances a streaming replica to its upstream's position. The caller must hold the lock, which is
// released while the upstream's is held.
func (f *Fake) catchUpWithUpstream() (streaming bool) {
	if !f.respondsToSQL() || f.state.Role != postgres.RoleReplica || f.state.Partitioned {
		return false
	}
	peer := f.peers[f.state.Upstream.Name]
	if peer == nil || peer == f {
		return false
	}
	f.mu.Unlock()
	up, err := peer.timelineInfo()
	f.mu.Lock()
	if err != nil || up.SystemID != f.state.SystemID || up.Position.Timeline < f.state.Timeline ||
		up.Position.LSN < f.state.LSN {
		return false
	}
	for _, sw := range up.History.Switches {
		if sw.Timeline == f.state.Timeline && sw.LSN < f.state.LSN {
			return false // it has diverged from its upstream
		}
	}
	if !f.state.ReceiverStalled {
		f.state.Timeline, f.state.LSN, f.state.History = up.Position.Timeline, up.Position.LSN, up.History
	}
	return true
}

// recordCallAndInjectFaults records the call, applies the delay from DelayMethod, and returns the error from FailMethod.
func (f *Fake) recordCallAndInjectFaults(ctx context.Context, method, detail string) error {
	f.mu.Lock()
	if method != "Observe" {
		f.calls = append(f.calls, Call{Method: method, Detail: detail, At: time.Since(f.createdAt)})
	}
	d := f.delaysByMethod[method]
	f.mu.Unlock()
	if err := sleep(ctx, d); err != nil {
		return fmt.Errorf("fake: %s: %w", method, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.errorsByMethod[method]
}

func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return context.Cause(ctx)
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
