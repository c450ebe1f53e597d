package sched

import (
	"context"
	"errors"
	"fmt"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Postgres adapts a postgres.Controller to a Host: every blocking method yields while it runs. It does not embed the
// controller, because a promoted method would block without yielding.
//
// It has the methods of the core and of all capabilities. Unless documented otherwise, a method whose capability is
// missing returns an error that names the capability and wraps errors.ErrUnsupported.
type Postgres struct {
	host       Host
	controller postgres.Controller
	caps       postgres.Capabilities
}

// NewPostgres returns the adapter for c.
func NewPostgres(h Host, c postgres.Controller) *Postgres {
	return &Postgres{host: h, controller: c, caps: c.Capabilities()}
}

func unsupportedError(capability string) error {
	return fmt.Errorf("%w: the PostgreSQL controller lacks the %s capability", errors.ErrUnsupported, capability)
}

// Paths is the method of postgres.Controller.
func (p *Postgres) Paths() postgres.Paths { return p.controller.Paths() }

// Observe is the method of postgres.Controller.
func (p *Postgres) Observe(ctx context.Context) (s postgres.Status) {
	p.host.Call(func() { s = p.controller.Observe(ctx) })
	return s
}

// ObserveCached is the method of postgres.Controller.
func (p *Postgres) ObserveCached(ctx context.Context) (s postgres.Status) {
	p.host.Call(func() { s = p.controller.ObserveCached(ctx) })
	return s
}

// WALEnd is the method of postgres.Controller.
func (p *Postgres) WALEnd(ctx context.Context) (wal.Position, error) {
	return Call(p.host, func() (wal.Position, error) { return p.controller.WALEnd(ctx) })
}

// Identify is the method of postgres.Controller.
func (p *Postgres) Identify(ctx context.Context, from postgres.Source) (postgres.TimelineInfo, error) {
	return Call(p.host, func() (postgres.TimelineInfo, error) { return p.controller.Identify(ctx, from) })
}

// Configure is the method of postgres.Controller.
func (p *Postgres) Configure(ctx context.Context, s postgres.Settings, role postgres.Role,
	up postgres.Upstream) (postgres.ConfigureResult, error) {
	return Call(p.host, func() (postgres.ConfigureResult, error) { return p.controller.Configure(ctx, s, role, up) })
}

// Command is the method of postgres.Controller.
func (p *Postgres) Command(ctx context.Context, role postgres.Role) (postgres.Command, error) {
	return Call(p.host, func() (postgres.Command, error) { return p.controller.Command(ctx, role) })
}

// WaitAccepting is the method of postgres.Controller.
func (p *Postgres) WaitAccepting(ctx context.Context) error {
	return CallErr(p.host, func() error { return p.controller.WaitAccepting(ctx) })
}

// Reload is the method of postgres.Controller.
func (p *Postgres) Reload(ctx context.Context) error {
	return CallErr(p.host, func() error { return p.controller.Reload(ctx) })
}

// Promote is the method of postgres.Controller.
func (p *Postgres) Promote(ctx context.Context, id string) error {
	return CallErr(p.host, func() error { return p.controller.Promote(ctx, id) })
}

// Checkpoint is the method of postgres.Controller.
func (p *Postgres) Checkpoint(ctx context.Context) error {
	return CallErr(p.host, func() error { return p.controller.Checkpoint(ctx) })
}

// Initdb is the method of postgres.Bootstrapper.
func (p *Postgres) Initdb(ctx context.Context, progress func(postgres.Progress)) error {
	if p.caps.Bootstrap == nil {
		return unsupportedError("Bootstrap")
	}
	return CallErr(p.host, func() error { return p.caps.Bootstrap.Initdb(ctx, progress) })
}

// PrepareCluster is the method of postgres.Bootstrapper.
func (p *Postgres) PrepareCluster(ctx context.Context) error {
	if p.caps.Bootstrap == nil {
		return unsupportedError("Bootstrap")
	}
	return CallErr(p.host, func() error { return p.caps.Bootstrap.PrepareCluster(ctx) })
}

// AbandonCluster is the method of postgres.Bootstrapper.
func (p *Postgres) AbandonCluster(ctx context.Context) (string, error) {
	if p.caps.Bootstrap == nil {
		return "", unsupportedError("Bootstrap")
	}
	return Call(p.host, func() (string, error) { return p.caps.Bootstrap.AbandonCluster(ctx) })
}

// CheckClone is the method of postgres.Cloner.
func (p *Postgres) CheckClone(ctx context.Context, from postgres.Source) error {
	if p.caps.Clone == nil {
		return unsupportedError("Clone")
	}
	return CallErr(p.host, func() error { return p.caps.Clone.CheckClone(ctx, from) })
}

// Clone is the method of postgres.Cloner.
func (p *Postgres) Clone(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) error {
	if p.caps.Clone == nil {
		return unsupportedError("Clone")
	}
	return CallErr(p.host, func() error { return p.caps.Clone.Clone(ctx, from, progress) })
}

// PreserveDivergedWAL is the method of postgres.Rewinder.
func (p *Postgres) PreserveDivergedWAL(ctx context.Context, fork, end wal.Position) (postgres.DivergedWAL, error) {
	if p.caps.Rewind == nil {
		return postgres.DivergedWAL{}, unsupportedError("Rewind")
	}
	return Call(p.host, func() (postgres.DivergedWAL, error) {
		return p.caps.Rewind.PreserveDivergedWAL(ctx, fork, end)
	})
}

// Rewind is the method of postgres.Rewinder.
func (p *Postgres) Rewind(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) error {
	if p.caps.Rewind == nil {
		return unsupportedError("Rewind")
	}
	return CallErr(p.host, func() error { return p.caps.Rewind.Rewind(ctx, from, progress) })
}

// SyncSlots is the method of postgres.SlotManager.
func (p *Postgres) SyncSlots(ctx context.Context, w postgres.DesiredSlots) ([]string, error) {
	if p.caps.Slots == nil {
		return nil, unsupportedError("Slots")
	}
	return Call(p.host, func() ([]string, error) { return p.caps.Slots.SyncSlots(ctx, w) })
}

// CopySlots is the method of postgres.SlotManager.
func (p *Postgres) CopySlots(ctx context.Context, w postgres.DesiredSlots, names []string) error {
	if p.caps.Slots == nil {
		return unsupportedError("Slots")
	}
	return CallErr(p.host, func() error { return p.caps.Slots.CopySlots(ctx, w, names) })
}

// SetSyncStandbys is the method of postgres.SyncReplicator.
func (p *Postgres) SetSyncStandbys(ctx context.Context, names string) (wal.LSN, error) {
	if p.caps.SyncReplication == nil {
		return 0, unsupportedError("SyncReplication")
	}
	return Call(p.host, func() (wal.LSN, error) { return p.caps.SyncReplication.SetSyncStandbys(ctx, names) })
}

// StopReceiving is the method of postgres.SyncReplicator.
func (p *Postgres) StopReceiving(ctx context.Context) error {
	if p.caps.SyncReplication == nil {
		return unsupportedError("SyncReplication")
	}
	return CallErr(p.host, func() error { return p.caps.SyncReplication.StopReceiving(ctx) })
}

// UnblockReplay is the method of postgres.SyncReplicator. It does nothing if that capability is missing.
func (p *Postgres) UnblockReplay(ctx context.Context) {
	if p.caps.SyncReplication == nil {
		return
	}
	p.host.Call(func() { p.caps.SyncReplication.UnblockReplay(ctx) })
}

// Archive is the method of postgres.Archiver.
func (p *Postgres) Archive(ctx context.Context, from wal.LSN, history wal.History) ([]string, error) {
	if p.caps.Archive == nil {
		return nil, unsupportedError("Archive")
	}
	return Call(p.host, func() ([]string, error) { return p.caps.Archive.Archive(ctx, from, history) })
}

// WALEndFromTail is the method of postgres.WALTailReader. It calls WALEnd if that capability is missing.
func (p *Postgres) WALEndFromTail(ctx context.Context) (wal.Position, error) {
	if p.caps.WALTail == nil {
		return p.WALEnd(ctx)
	}
	return Call(p.host, func() (wal.Position, error) { return p.caps.WALTail.WALEndFromTail(ctx) })
}

// Profile is the method of postgres.Profiler.
func (p *Postgres) Profile(ctx context.Context) (postgres.Profile, error) {
	if p.caps.Profile == nil {
		return postgres.Profile{}, unsupportedError("Profile")
	}
	return Call(p.host, func() (postgres.Profile, error) { return p.caps.Profile.Profile(ctx) })
}

// ReadWAL is the method of postgres.WALTransferer.
func (p *Postgres) ReadWAL(ctx context.Context, from wal.Position, to wal.LSN) ([]byte, error) {
	if p.caps.TransferWAL == nil {
		return nil, unsupportedError("TransferWAL")
	}
	return Call(p.host, func() ([]byte, error) { return p.caps.TransferWAL.ReadWAL(ctx, from, to) })
}

// AppendWAL is the method of postgres.WALTransferer.
func (p *Postgres) AppendWAL(ctx context.Context, from wal.Position, to wal.LSN, data []byte) error {
	if p.caps.TransferWAL == nil {
		return unsupportedError("TransferWAL")
	}
	return CallErr(p.host, func() error { return p.caps.TransferWAL.AppendWAL(ctx, from, to, data) })
}

// FlushEnd is the method of postgres.WALInspector. It returns end.LSN if that capability is missing.
func (p *Postgres) FlushEnd(ctx context.Context, end wal.Position) (wal.LSN, error) {
	if p.caps.InspectWAL == nil {
		return end.LSN, nil
	}
	return Call(p.host, func() (wal.LSN, error) { return p.caps.InspectWAL.FlushEnd(ctx, end) })
}

// CheckWAL is the method of postgres.WALInspector.
func (p *Postgres) CheckWAL(ctx context.Context, from postgres.Source, at wal.Position) error {
	if p.caps.InspectWAL == nil {
		return unsupportedError("InspectWAL")
	}
	return CallErr(p.host, func() error { return p.caps.InspectWAL.CheckWAL(ctx, from, at) })
}

// ExpediteShutdown is the method of postgres.ShutdownExpediter. It does nothing if that capability is missing.
func (p *Postgres) ExpediteShutdown(ctx context.Context, plan postgres.Shutdown) (lingering []string) {
	if p.caps.Shutdown == nil {
		return nil
	}
	p.host.Call(func() { lingering = p.caps.Shutdown.ExpediteShutdown(ctx, plan) })
	return lingering
}

// CanAwaitExit reports whether the controller has the WatchExits capability.
func (p *Postgres) CanAwaitExit() bool { return p.caps.WatchExits != nil }

// AwaitExit is the method of postgres.ExitWatcher.
func (p *Postgres) AwaitExit(ctx context.Context, seen postgres.Status) error {
	if p.caps.WatchExits == nil {
		return unsupportedError("WatchExits")
	}
	return CallErr(p.host, func() error { return p.caps.WatchExits.AwaitExit(ctx, seen) })
}

// CanSetStandbySignal reports whether the controller has the StandbySignal capability.
func (p *Postgres) CanSetStandbySignal() bool { return p.caps.StandbySignal != nil }

// SetStandbySignal is the method of postgres.StandbySignaler.
func (p *Postgres) SetStandbySignal(ctx context.Context, present bool) error {
	if p.caps.StandbySignal == nil {
		return unsupportedError("StandbySignal")
	}
	return CallErr(p.host, func() error { return p.caps.StandbySignal.SetStandbySignal(ctx, present) })
}

// HotPages is the method of postgres.Prewarmer.
func (p *Postgres) HotPages(ctx context.Context) ([]byte, error) {
	if p.caps.Prewarm == nil {
		return nil, unsupportedError("Prewarm")
	}
	return Call(p.host, func() ([]byte, error) { return p.caps.Prewarm.HotPages(ctx) })
}

// LoadPages is the method of postgres.Prewarmer.
func (p *Postgres) LoadPages(ctx context.Context, hotPages []byte, options postgres.LoadOptions) (postgres.Warmth, error) {
	if p.caps.Prewarm == nil {
		return postgres.Warmth{}, unsupportedError("Prewarm")
	}
	return Call(p.host, func() (postgres.Warmth, error) { return p.caps.Prewarm.LoadPages(ctx, hotPages, options) })
}

// CleanUpPrewarm is the method of postgres.Prewarmer. It does nothing if that capability is missing.
func (p *Postgres) CleanUpPrewarm(ctx context.Context) error {
	if p.caps.Prewarm == nil {
		return nil
	}
	return CallErr(p.host, func() error { return p.caps.Prewarm.CleanUpPrewarm(ctx) })
}
