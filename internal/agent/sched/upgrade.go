package sched

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/pgregent/pgregent/internal/pg/feature"
)

// callUpgrader calls f with the Upgrade capability, and yields meanwhile.
func (p *Postgres) callUpgrader(f func(feature.Upgrader) error) error {
	if p.features.Upgrade == nil {
		return fmt.Errorf("%w: the PostgreSQL controller cannot upgrade; %s", errors.ErrUnsupported, feature.Remedy("upgrade"))
	}
	return CallErr(p.host, func() error { return f(p.features.Upgrade) })
}

// CheckUpgrade is the method of feature.Upgrader.
func (p *Postgres) CheckUpgrade(ctx context.Context, target feature.UpgradeTarget) (check feature.UpgradeCheck, err error) {
	err = p.callUpgrader(func(u feature.Upgrader) (err error) { check, err = u.CheckUpgrade(ctx, target); return err })
	return check, err
}

// PrepareUpgrade is the method of feature.Upgrader.
func (p *Postgres) PrepareUpgrade(ctx context.Context, id string, target feature.UpgradeTarget) error {
	return p.callUpgrader(func(u feature.Upgrader) error { return u.PrepareUpgrade(ctx, id, target) })
}

// DrainSlots is the method of feature.Upgrader.
func (p *Postgres) DrainSlots(ctx context.Context) error {
	return p.callUpgrader(func(u feature.Upgrader) error { return u.DrainSlots(ctx) })
}

// UpgradePrimary is the method of feature.Upgrader. Its result is in the next postgres.Status.
func (p *Postgres) UpgradePrimary(ctx context.Context, id string) error {
	return p.callUpgrader(func(u feature.Upgrader) error { _, err := u.UpgradePrimary(ctx, id); return err })
}

// OpenUpgradeStream is the method of feature.Upgrader. Reading the stream does not yield.
func (p *Postgres) OpenUpgradeStream(ctx context.Context, id string) (stream io.ReadCloser, err error) {
	err = p.callUpgrader(func(u feature.Upgrader) (err error) { stream, err = u.OpenUpgradeStream(ctx, id); return err })
	return stream, err
}

// RelinkStandby is the method of feature.Upgrader.
func (p *Postgres) RelinkStandby(ctx context.Context, id string, stream io.Reader) error {
	return p.callUpgrader(func(u feature.Upgrader) error { return u.RelinkStandby(ctx, id, stream) })
}

// CommitUpgrade is the method of feature.Upgrader.
func (p *Postgres) CommitUpgrade(ctx context.Context, id string) error {
	return p.callUpgrader(func(u feature.Upgrader) error { return u.CommitUpgrade(ctx, id) })
}

// UpgradeByClone is the method of feature.Upgrader.
func (p *Postgres) UpgradeByClone(ctx context.Context, id string, target feature.UpgradeTarget) error {
	return p.callUpgrader(func(u feature.Upgrader) error { return u.UpgradeByClone(ctx, id, target) })
}

// RollBackUpgrade is the method of feature.Upgrader.
func (p *Postgres) RollBackUpgrade(ctx context.Context) error {
	return p.callUpgrader(func(u feature.Upgrader) error { return u.RollBackUpgrade(ctx) })
}

// RunPostUpgradeMaintenance is the method of feature.Upgrader.
func (p *Postgres) RunPostUpgradeMaintenance(ctx context.Context) (warnings []string, err error) {
	err = p.callUpgrader(func(u feature.Upgrader) (err error) { warnings, err = u.RunPostUpgradeMaintenance(ctx); return err })
	return warnings, err
}

// RemoveOldVersion is the method of feature.Upgrader.
func (p *Postgres) RemoveOldVersion(ctx context.Context) error {
	return p.callUpgrader(func(u feature.Upgrader) error { return u.RemoveOldVersion(ctx) })
}
