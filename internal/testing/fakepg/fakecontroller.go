package fakepg

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Paths implements postgres.Controller.
func (f *Fake) Paths() postgres.Paths {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.paths
}

// Capabilities implements postgres.Controller. A Fake has all of them except WALTail, TransferWAL and WatchExits.
func (f *Fake) Capabilities() postgres.Capabilities {
	caps := postgres.AllCapabilities(f)
	caps.Features = feature.Capabilities{Prewarm: f, Upgrade: f, Reporter: f}
	return caps
}

// FeatureStatus implements feature.StatusReporter.
func (f *Fake) FeatureStatus() feature.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	return feature.Status{Upgrade: f.state.Upgrade, Indicators: f.state.Indicators}
}

// ObserveCached implements postgres.Controller.
func (f *Fake) ObserveCached(ctx context.Context) postgres.Status { return f.Observe(ctx) }

// Observe implements postgres.Controller.
func (f *Fake) Observe(ctx context.Context) postgres.Status {
	err := f.recordCallAndInjectFaults(ctx, "Observe", "")
	st := f.observe(err)
	if st.Responding && st.Role == postgres.RolePrimary {
		st.Walsenders = f.walsenders()
	}
	return st
}

// walsenders returns a row for each peer that is streaming from f.
func (f *Fake) walsenders() []postgres.Walsender {
	f.mu.Lock()
	peers := maps.Clone(f.peers)
	f.mu.Unlock()
	var out []postgres.Walsender
	for _, name := range slices.Sorted(maps.Keys(peers)) {
		peer := peers[name]
		if peer == f {
			continue
		}
		peer.mu.Lock()
		from := peer.state.Upstream.Name
		ok := from != "" && peers[from] == f && peer.catchUpWithUpstream()
		at := peer.state.LSN
		replayed := at - peer.state.ReplayLag
		peer.mu.Unlock()
		if ok {
			out = append(out, postgres.Walsender{User: "replicator", ApplicationName: postgres.ApplicationName(name), State: "streaming",
				Sent: at, Written: at, Flushed: at, Replayed: replayed})
		}
	}
	return out
}

func (f *Fake) observe(err error) postgres.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	st := postgres.Status{At: time.Since(f.createdAt)}
	streaming := f.catchUpWithUpstream()
	s := &f.state
	st.Data, st.DataErr, st.Disks = s.Data, s.DataErr, s.Disks
	st.Features = feature.Status{Upgrade: s.Upgrade, Indicators: s.Indicators}
	if s.Data == postgres.DataReady || s.Data == postgres.DataInterrupted {
		at := wal.Position{Timeline: s.Timeline, LSN: s.LSN}
		st.Control = postgres.Control{
			State: s.Control, SystemID: s.SystemID, Checkpoint: at, WALLogHints: true, CatalogMajor: s.Version / 10000,
			SignalStandby: s.HasStandbySignal, TimelineHistory: s.History, Settings: map[string]int{"max_connections": 100},
			WALSegmentSize: s.SegmentSize,
		}
		if s.Control == postgres.ControlInArchiveRecovery || s.Control == postgres.ControlShutDownInRecovery {
			st.Control.MinRecovery = at
		}
	}
	if f.process != nil {
		st.Control.PostmasterPIDNow = f.process.pid
	}
	switch {
	case err != nil:
		st.Err = err
	case f.process == nil:
		st.Err, st.ExitReason = postgres.ErrNotRunning, s.StartFailure
	case s.Hung:
		st.Err = context.DeadlineExceeded
	case !f.respondsToSQL():
		st.Err = postgres.ErrStarting
	default:
		f.fillQueryStatus(&st, streaming)
	}
	return st
}

// fillQueryStatus sets the fields that come from the status query.
func (f *Fake) fillQueryStatus(st *postgres.Status, streaming bool) {
	s := &f.state
	st.SyncNames = s.SyncStandbyNames
	st.Responding, st.Role, st.Version, st.PostmasterStart = true, s.Role, s.Version, f.process.startedAt
	st.SystemID, st.Timeline, st.History = s.SystemID, s.Timeline, s.History
	if s.Role == postgres.RolePrimary {
		st.Current, st.SyncCommit, st.Archived = s.LSN, s.SyncCommit, s.ArchivedLSN
	} else {
		st.Received, st.Written, st.Replayed, st.LatestEnd = s.LSN, s.LSN, s.LSN, s.LSN
		st.Replayed -= s.ReplayLag
		st.ReplayPaused = s.ReplayPaused
		st.ApplyDelay = s.ApplyDelay
		if s.Upstream.Name != "" {
			st.FollowsHost, st.FollowsPort = s.Upstream.Host, s.Upstream.Port
		}
	}
	if streaming {
		st.Streaming, st.UpstreamHost, st.UpstreamPort = true, s.Upstream.Host, s.Upstream.Port
	}
	for _, name := range slices.Sorted(maps.Keys(s.Slots)) {
		st.Slots = append(st.Slots, postgres.Slot{Name: name, Type: "physical", RestartLSN: s.Slots[name],
			WALStatus: "reserved"})
	}
	for _, name := range slices.Sorted(maps.Keys(s.LogicalSlots)) {
		st.Slots = append(st.Slots, postgres.Slot{Name: name, Type: "logical", RestartLSN: s.LogicalSlots[name],
			Confirmed: s.LogicalSlots[name], WALStatus: "reserved"})
	}
}

// FlushedWALEnd implements postgres.WALInspector. The WAL of a Fake has no incomplete records.
func (f *Fake) FlushedWALEnd(ctx context.Context, end wal.Position) (wal.LSN, error) {
	return end.LSN, f.recordCallAndInjectFaults(ctx, "FlushedWALEnd", "")
}

// WALEnd implements postgres.Controller.
func (f *Fake) WALEnd(ctx context.Context) (wal.Position, error) {
	if err := f.recordCallAndInjectFaults(ctx, "WALEnd", ""); err != nil {
		return wal.Position{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.process != nil {
		return wal.Position{}, errors.New("fake: the server is running")
	}
	return wal.Position{Timeline: f.state.Timeline, LSN: f.state.LSN}, nil
}

// Identify implements postgres.Controller. Only peers connected by ConnectPeers are reachable.
func (f *Fake) Identify(ctx context.Context, from postgres.Source) (postgres.TimelineInfo, error) {
	if err := f.recordCallAndInjectFaults(ctx, "Identify", from.Name); err != nil {
		return postgres.TimelineInfo{}, err
	}
	return f.identifyPeer(from)
}

func (f *Fake) identifyPeer(from postgres.Source) (postgres.TimelineInfo, error) {
	f.mu.Lock()
	peer, cut := f.peers[from.Name], f.state.Partitioned
	f.mu.Unlock()
	if peer == nil || cut {
		return postgres.TimelineInfo{}, fmt.Errorf("fake: %s is unreachable", from.Name)
	}
	return peer.timelineInfo()
}

// Configure implements postgres.Controller.
func (f *Fake) Configure(ctx context.Context, s postgres.Settings, role postgres.Role,
	up postgres.Upstream) (postgres.ConfigureResult, error) {
	if err := f.recordCallAndInjectFaults(ctx, "Configure", fmt.Sprintf("%d %s", role, up.Name)); err != nil {
		return postgres.ConfigureResult{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Data != postgres.DataReady {
		return postgres.ConfigureResult{}, postgres.ErrDataDir
	}
	changed := !reflect.DeepEqual(f.settings, s)
	f.settings = s
	if role == postgres.RoleReplica && !up.Keep {
		changed = changed || f.state.Upstream != up
		f.state.Upstream = up
	}
	return postgres.ConfigureResult{Changed: changed}, nil
}

// Command implements postgres.Controller. Its Path is "fake", for Launch.
func (f *Fake) Command(ctx context.Context, role postgres.Role) (postgres.Command, error) {
	if err := f.recordCallAndInjectFaults(ctx, "Command", fmt.Sprint(role)); err != nil {
		return postgres.Command{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Data != postgres.DataReady {
		return postgres.Command{}, postgres.ErrDataDir
	}
	if role == postgres.RolePrimary && (f.state.Control == postgres.ControlInArchiveRecovery ||
		f.state.Control == postgres.ControlShutDownInRecovery) {
		return postgres.Command{}, fmt.Errorf("fake: %w: the data directory belongs to a replica", postgres.ErrDataDir)
	}
	f.state.HasStandbySignal = role == postgres.RoleReplica
	return postgres.Command{Path: "fake"}, nil
}

// Initdb implements postgres.Bootstrapper.
func (f *Fake) Initdb(ctx context.Context, _ func(postgres.Progress)) error {
	return f.runCall(ctx, "Initdb", "", func(s *FakeState) error {
		if s.Data != postgres.DataEmpty {
			return postgres.ErrDataDir
		}
		s.Data, s.Control, s.SystemID = postgres.DataReady, postgres.ControlShutDown, s.NextSystemID
		s.Timeline, s.LSN, s.History, s.HasStandbySignal = 1, 0x1500000, wal.History{Tip: 1}, true
		return nil
	})
}

// runCall runs work on the state, as a call of the given method.
func (f *Fake) runCall(ctx context.Context, method, detail string, work func(*FakeState) error) error {
	if err := f.recordCallAndInjectFaults(ctx, method, detail); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return work(&f.state)
}

// runServerCall is like runCall but requires a responding server.
func (f *Fake) runServerCall(ctx context.Context, method, detail string, work func(*FakeState)) error {
	return f.runCall(ctx, method, detail, func(s *FakeState) error {
		if !f.respondsToSQL() {
			return postgres.ErrNotRunning
		}
		work(s)
		return nil
	})
}

// PrepareCluster implements postgres.Bootstrapper.
func (f *Fake) PrepareCluster(ctx context.Context) error {
	return f.runServerCall(ctx, "PrepareCluster", "", func(*FakeState) {})
}

// AbandonCluster implements postgres.Bootstrapper. It empties the data directory.
func (f *Fake) AbandonCluster(ctx context.Context) (string, error) {
	return "aside", f.runCall(ctx, "AbandonCluster", "", func(s *FakeState) error {
		s.Data, s.SystemID, s.Timeline, s.LSN, s.History = postgres.DataEmpty, "", 0, 0, wal.History{}
		return nil
	})
}

// SetSyncStandbys implements postgres.SyncReplicator. A Fake only records the value.
func (f *Fake) SetSyncStandbys(ctx context.Context, names string) (from wal.LSN, err error) {
	return from, f.runCall(ctx, "SetSyncStandbys", names, func(s *FakeState) error {
		from, s.SyncStandbyNames = s.LSN, names
		return nil
	})
}

// StopReceiving implements postgres.SyncReplicator.
func (f *Fake) StopReceiving(ctx context.Context) error {
	return f.recordCallAndInjectFaults(ctx, "StopReceiving", "")
}

// UnblockReplay implements postgres.SyncReplicator: a Fake has no sessions.
func (f *Fake) UnblockReplay(context.Context) {}

// ExpediteShutdown implements postgres.ShutdownExpediter: a Fake has no processes that could delay a shutdown.
func (f *Fake) ExpediteShutdown(context.Context, postgres.ShutdownPlan) []string { return nil }

// HotPages implements feature.Prewarmer: a Fake has no shared buffers.
func (f *Fake) HotPages(context.Context) ([]byte, error) { return nil, nil }

// LoadPages implements feature.Prewarmer.
func (f *Fake) LoadPages(ctx context.Context, _ []byte, _ feature.LoadOptions) (postgres.Warmth, error) {
	return postgres.Warmth{}, f.recordCallAndInjectFaults(ctx, "LoadPages", "")
}

// CleanUpPrewarm implements feature.Prewarmer.
func (f *Fake) CleanUpPrewarm(context.Context) error { return nil }

// CheckWALAvailable implements postgres.WALInspector. It succeeds unless FailMethod has set an error.
func (f *Fake) CheckWALAvailable(ctx context.Context, from postgres.Source, _ wal.Position) error {
	return f.recordCallAndInjectFaults(ctx, "CheckWALAvailable", from.Name)
}

// ArchiveInheritedWAL implements postgres.Archiver. It reports FakeState.MissingWALFiles as missing.
func (f *Fake) ArchiveInheritedWAL(ctx context.Context, from wal.LSN, history wal.History) (missing []string, err error) {
	return missing, f.runCall(ctx, "ArchiveInheritedWAL", from.String(), func(s *FakeState) error {
		missing = s.MissingWALFiles
		return nil
	})
}

// CheckClone implements postgres.Cloner.
func (f *Fake) CheckClone(ctx context.Context, from postgres.Source) error {
	if err := f.recordCallAndInjectFaults(ctx, "CheckClone", from.Name); err != nil {
		return err
	}
	info, err := f.identifyPeer(from)
	if err != nil {
		return err
	}
	if s := f.State(); s.Data == postgres.DataReady && s.SystemID != info.SystemID {
		return postgres.ErrSystemID
	}
	return nil
}

// Clone implements postgres.Cloner.
func (f *Fake) Clone(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) error {
	return f.copyStateFromPeer(ctx, "Clone", from, progress)
}

// Rewind implements postgres.Rewinder.
func (f *Fake) Rewind(ctx context.Context, from postgres.Source, _ func(postgres.Progress)) error {
	return f.copyStateFromPeer(ctx, "Rewind", from, nil)
}

func (f *Fake) copyStateFromPeer(ctx context.Context, method string, from postgres.Source,
	progress func(postgres.Progress)) error {
	if err := f.recordCallAndInjectFaults(ctx, method, from.Name); err != nil {
		return err
	}
	info, err := f.identifyPeer(from)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	s := &f.state
	switch {
	case f.process != nil:
		return errors.New("fake: the server is running")
	case s.Data == postgres.DataReady && s.SystemID != info.SystemID:
		return postgres.ErrSystemID
	case method == "Rewind" && s.Data != postgres.DataReady:
		return postgres.ErrRewindImpossible
	}
	if progress != nil {
		progress(postgres.Progress{DoneBytes: 1 << 20, TotalBytes: 1 << 20})
	}
	s.Data, s.DataErr, s.Control, s.SystemID = postgres.DataReady, "", postgres.ControlInArchiveRecovery, info.SystemID
	s.Timeline, s.LSN, s.History, s.HasStandbySignal = info.Position.Timeline, info.Position.LSN, info.History, true
	return nil
}

// PreserveDivergedWAL implements postgres.Rewinder.
func (f *Fake) PreserveDivergedWAL(ctx context.Context, fork, end wal.Position) (postgres.DivergedWAL, error) {
	loss := postgres.DivergedWAL{Fork: fork, End: end}
	if err := f.recordCallAndInjectFaults(ctx, "PreserveDivergedWAL", fmt.Sprintf("%d/%d to %d/%d", fork.Timeline, fork.LSN, end.Timeline,
		end.LSN)); err != nil {
		return loss, err
	}
	if end.LSN > fork.LSN {
		loss.Bytes, loss.SavedTo, loss.Segments = uint64(end.LSN-fork.LSN), "fake", []string{"000000010000000000000001"}
	}
	return loss, nil
}

// Promote implements postgres.Controller.
func (f *Fake) Promote(ctx context.Context, id string, minTimeline wal.Timeline) error {
	return f.runServerCall(ctx, "Promote", "", func(s *FakeState) {
		if s.Role == postgres.RolePrimary {
			return
		}
		s.History.Switches = append(slices.Clone(s.History.Switches),
			wal.Switch{Timeline: s.Timeline, LSN: s.LSN, Reason: "no recovery target specified", PromotionID: id})
		s.Timeline = max(s.Timeline+1, minTimeline)
		s.History.Tip, s.Role, s.Control, s.HasStandbySignal = s.Timeline, postgres.RolePrimary, postgres.ControlInProduction,
			false
	})
}

// Reload implements postgres.Controller.
func (f *Fake) Reload(ctx context.Context) error {
	return f.runCall(ctx, "Reload", "", func(*FakeState) error {
		if f.process == nil {
			return postgres.ErrNotRunning
		}
		return nil
	})
}

// Checkpoint implements postgres.Controller.
func (f *Fake) Checkpoint(ctx context.Context) error {
	return f.runServerCall(ctx, "Checkpoint", "", func(*FakeState) {})
}

// WaitAccepting implements postgres.Controller.
func (f *Fake) WaitAccepting(ctx context.Context, _ int) error {
	if err := f.recordCallAndInjectFaults(ctx, "WaitAccepting", ""); err != nil {
		return err
	}
	for {
		f.mu.Lock()
		process, accepting, broken := f.process, f.respondsToSQL(), f.state.StartFailure
		f.mu.Unlock()
		if broken != "" {
			if process != nil {
				process.Signal(syscall.SIGQUIT)
			}
			return &postgres.StartError{Err: errors.New(broken)}
		}
		if accepting {
			return nil
		}
		if process == nil {
			return postgres.ErrNotRunning
		}
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
}

// Close implements postgres.Controller.
func (f *Fake) Close() error { return nil }
