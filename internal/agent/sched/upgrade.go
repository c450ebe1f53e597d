package sched

import (
	"context"
	"io"

	"github.com/pgregent/pgregent/postgres"
)

// callUpgrader calls f with the Upgrade capability, and yields meanwhile.
func (p *Postgres) callUpgrader(f func(postgres.Upgrader) error) error {
	if p.caps.Upgrade == nil {
		return missingCapabilityError("Upgrade")
	}
	return CallErr(p.host, func() error { return f(p.caps.Upgrade) })
}

// CheckUpgrade is the method of postgres.Upgrader.
func (p *Postgres) CheckUpgrade(ctx context.Context, target postgres.UpgradeTarget) (check postgres.UpgradeCheck, err error) {
	err = p.callUpgrader(func(u postgres.Upgrader) (err error) { check, err = u.CheckUpgrade(ctx, target); return err })
	return check, err
}

// PrepareUpgrade is the method of postgres.Upgrader.
func (p *Postgres) PrepareUpgrade(ctx context.Context, id string, target postgres.UpgradeTarget) error {
	return p.callUpgrader(func(u postgres.Upgrader) error { return u.PrepareUpgrade(ctx, id, target) })
}

// DrainSlots is the method of postgres.Upgrader.
func (p *Postgres) DrainSlots(ctx context.Context) error {
	return p.callUpgrader(func(u postgres.Upgrader) error { return u.DrainSlots(ctx) })
}

// UpgradePrimary is the method of postgres.Upgrader. Its result is in the next postgres.Status.
func (p *Postgres) UpgradePrimary(ctx context.Context, id string) error {
	return p.callUpgrader(func(u postgres.Upgrader) error { _, err := u.UpgradePrimary(ctx, id); return err })
}

// OpenUpgradeStream is the method of postgres.Upgrader. Reading the stream does not yield.
func (p *Postgres) OpenUpgradeStream(ctx context.Context, id string) (stream io.ReadCloser, err error) {
	err = p.callUpgrader(func(u postgres.Upgrader) (err error) { stream, err = u.OpenUpgradeStream(ctx, id); return err })
	return stream, err
}

// RelinkStandby is the method of postgres.Upgrader.
func (p *Postgres) RelinkStandby(ctx context.Context, id string, stream io.Reader) error {
	return p.callUpgrader(func(u postgres.Upgrader) error { return u.RelinkStandby(ctx, id, stream) })
}

// CommitUpgrade is the method of postgres.Upgrader.
func (p *Postgres) CommitUpgrade(ctx context.Context, id string) error {
	return p.callUpgrader(func(u postgres.Upgrader) error { return u.CommitUpgrade(ctx, id) })
}

// UpgradeByClone is the method of postgres.Upgrader.
func (p *Postgres) UpgradeByClone(ctx context.Context, id string, target postgres.UpgradeTarget) error {
	return p.callUpgrader(func(u postgres.Upgrader) error { return u.UpgradeByClone(ctx, id, target) })
}

// RollBackUpgrade is the method of postgres.Upgrader.
func (p *Postgres) RollBackUpgrade(ctx context.Context) error {
	return p.callUpgrader(func(u postgres.Upgrader) error { return u.RollBackUpgrade(ctx) })
}

// RunPostUpgradeMaintenance is the method of postgres.Upgrader.
func (p *Postgres) RunPostUpgradeMaintenance(ctx context.Context) (warnings []string, err error) {
	err = p.callUpgrader(func(u postgres.Upgrader) (err error) { warnings, err = u.RunPostUpgradeMaintenance(ctx); return err })
	return warnings, err
}

// RemoveOldVersion is the method of postgres.Upgrader.
func (p *Postgres) RemoveOldVersion(ctx context.Context) error {
	return p.callUpgrader(func(u postgres.Upgrader) error { return u.RemoveOldVersion(ctx) })
}
