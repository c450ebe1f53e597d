package sched

import (
	"context"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Postgres adapts a postgres.Controller to a Host: every blocking method yields while it runs. It does not embed the
// controller, because a promoted method would block without yielding.
type Postgres struct {
	host Host
	core postgres.Controller
}

// NewPostgres returns the adapter for c.
func NewPostgres(h Host, c postgres.Controller) *Postgres { return &Postgres{host: h, core: c} }

// Paths implements postgres.Controller.
func (p *Postgres) Paths() postgres.Paths { return p.core.Paths() }

// Close implements postgres.Controller.
func (p *Postgres) Close() error { return CallErr(p.host, p.core.Close) }

// Observe implements postgres.Controller.
func (p *Postgres) Observe(ctx context.Context) (s postgres.Status) {
	p.host.Call(func() { s = p.core.Observe(ctx) })
	return s
}

// ObserveCached implements postgres.Controller.
func (p *Postgres) ObserveCached(ctx context.Context) (s postgres.Status) {
	p.host.Call(func() { s = p.core.ObserveCached(ctx) })
	return s
}

// WALEnd implements postgres.Controller.
func (p *Postgres) WALEnd(ctx context.Context) (wal.Position, error) {
	return Call(p.host, func() (wal.Position, error) { return p.core.WALEnd(ctx) })
}

// FlushEnd implements postgres.Controller.
func (p *Postgres) FlushEnd(ctx context.Context, end wal.Position) (wal.LSN, error) {
	return Call(p.host, func() (wal.LSN, error) { return p.core.FlushEnd(ctx, end) })
}

// Identify implements postgres.Controller.
func (p *Postgres) Identify(ctx context.Context, from postgres.Source) (postgres.TimelineInfo, error) {
	return Call(p.host, func() (postgres.TimelineInfo, error) { return p.core.Identify(ctx, from) })
}

// SetSyncStandbys implements postgres.Controller.
func (p *Postgres) SetSyncStandbys(ctx context.Context, names string) (wal.LSN, error) {
	return Call(p.host, func() (wal.LSN, error) { return p.core.SetSyncStandbys(ctx, names) })
}

// CheckWAL implements postgres.Controller.
func (p *Postgres) CheckWAL(ctx context.Context, from postgres.Source, at wal.Position) error {
	return CallErr(p.host, func() error { return p.core.CheckWAL(ctx, from, at) })
}

// Archive implements postgres.Controller.
func (p *Postgres) Archive(ctx context.Context, from wal.LSN, past wal.History) ([]string, error) {
	return Call(p.host, func() ([]string, error) { return p.core.Archive(ctx, from, past) })
}

// Configure implements postgres.Controller.
func (p *Postgres) Configure(ctx context.Context, s postgres.Settings, role postgres.Role,
	up postgres.Upstream) (postgres.ConfigureResult, error) {
	return Call(p.host, func() (postgres.ConfigureResult, error) { return p.core.Configure(ctx, s, role, up) })
}

// Command implements postgres.Controller.
func (p *Postgres) Command(ctx context.Context, role postgres.Role) (postgres.Command, error) {
	return Call(p.host, func() (postgres.Command, error) { return p.core.Command(ctx, role) })
}

// Initdb implements postgres.Controller.
func (p *Postgres) Initdb(ctx context.Context, progress func(postgres.Progress)) error {
	return CallErr(p.host, func() error { return p.core.Initdb(ctx, progress) })
}

// PrepareCluster implements postgres.Controller.
func (p *Postgres) PrepareCluster(ctx context.Context) error {
	return CallErr(p.host, func() error { return p.core.PrepareCluster(ctx) })
}

// AbandonCluster implements postgres.Controller.
func (p *Postgres) AbandonCluster(ctx context.Context) (string, error) {
	return Call(p.host, func() (string, error) { return p.core.AbandonCluster(ctx) })
}

// CheckClone implements postgres.Controller.
func (p *Postgres) CheckClone(ctx context.Context, from postgres.Source) error {
	return CallErr(p.host, func() error { return p.core.CheckClone(ctx, from) })
}

// Clone implements postgres.Controller.
func (p *Postgres) Clone(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) error {
	return CallErr(p.host, func() error { return p.core.Clone(ctx, from, progress) })
}

// PreserveDivergedWAL implements postgres.Controller.
func (p *Postgres) PreserveDivergedWAL(ctx context.Context, fork, end wal.Position) (postgres.DivergedWAL, error) {
	return Call(p.host, func() (postgres.DivergedWAL, error) { return p.core.PreserveDivergedWAL(ctx, fork, end) })
}

// Rewind implements postgres.Controller.
func (p *Postgres) Rewind(ctx context.Context, from postgres.Source) error {
	return CallErr(p.host, func() error { return p.core.Rewind(ctx, from) })
}

// Promote implements postgres.Controller.
func (p *Postgres) Promote(ctx context.Context) error {
	return CallErr(p.host, func() error { return p.core.Promote(ctx) })
}

// UnblockReplay implements postgres.Controller.
func (p *Postgres) UnblockReplay(ctx context.Context) {
	p.host.Call(func() { p.core.UnblockReplay(ctx) })
}

// ExpediteShutdown implements postgres.Controller.
func (p *Postgres) ExpediteShutdown(ctx context.Context, plan postgres.Shutdown) (lingering []string) {
	p.host.Call(func() { lingering = p.core.ExpediteShutdown(ctx, plan) })
	return lingering
}

// Reload implements postgres.Controller.
func (p *Postgres) Reload(ctx context.Context) error {
	return CallErr(p.host, func() error { return p.core.Reload(ctx) })
}

// Checkpoint implements postgres.Controller.
func (p *Postgres) Checkpoint(ctx context.Context) error {
	return CallErr(p.host, func() error { return p.core.Checkpoint(ctx) })
}

// SyncSlots implements postgres.Controller.
func (p *Postgres) SyncSlots(ctx context.Context, w postgres.DesiredSlots) ([]string, error) {
	return Call(p.host, func() ([]string, error) { return p.core.SyncSlots(ctx, w) })
}

// CopySlots implements postgres.Controller.
func (p *Postgres) CopySlots(ctx context.Context, w postgres.DesiredSlots, names []string) error {
	return CallErr(p.host, func() error { return p.core.CopySlots(ctx, w, names) })
}

// StopReceiving implements postgres.Controller.
func (p *Postgres) StopReceiving(ctx context.Context) error {
	return CallErr(p.host, func() error { return p.core.StopReceiving(ctx) })
}

// WaitAccepting implements postgres.Controller.
func (p *Postgres) WaitAccepting(ctx context.Context) error {
	return CallErr(p.host, func() error { return p.core.WaitAccepting(ctx) })
}
