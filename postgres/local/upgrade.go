package local

import (
	"context"
	"io"

	"github.com/pgregent/pgregent/postgres"
)

// CheckUpgrade implements postgres.Upgrader. The scratch clusters are in DataDir + ".upgrade-check".
//
// An upgrade renames the data directory and creates hard links next to it, so it must not be a mount point and its
// parent must be writable.
func (s *Server) CheckUpgrade(ctx context.Context, target postgres.UpgradeTarget) (postgres.UpgradeCheck, error) {
	return s.upgrader.Check(ctx, target)
}

// PrepareUpgrade implements postgres.Upgrader. The new data directory is built in DataDir + ".upgrade".
func (s *Server) PrepareUpgrade(ctx context.Context, id string, target postgres.UpgradeTarget) error {
	return s.upgrader.Prepare(ctx, id, target)
}

// DrainSlots implements postgres.Upgrader.
func (s *Server) DrainSlots(ctx context.Context) error {
	return s.upgrader.DrainSlots(ctx)
}

// UpgradePrimary implements postgres.Upgrader. It first renames the data directory to DataDir + ".pg" + the old major
// version, so that the servers that pg_upgrade starts are not mistaken for the member's own, by Observe or by the guard
// that supervises it.
func (s *Server) UpgradePrimary(ctx context.Context, id string) (postgres.UpgradeResult, error) {
	return s.upgrader.UpgradePrimary(ctx, id)
}

// OpenUpgradeStream implements postgres.Upgrader.
func (s *Server) OpenUpgradeStream(_ context.Context, id string) (io.ReadCloser, error) {
	return s.upgrader.OpenStream(id)
}

// RelinkStandby implements postgres.Upgrader. A read from stream that blocks is not interrupted when ctx ends.
func (s *Server) RelinkStandby(ctx context.Context, id string, stream io.Reader) error {
	return s.upgrader.Relink(ctx, id, stream)
}

// CommitUpgrade implements postgres.Upgrader. The new bin directory is saved in StateDir, and takes the place of
// Config.BinDir for as long as that names an earlier version.
func (s *Server) CommitUpgrade(ctx context.Context, id string) error {
	return s.upgrader.Commit(ctx, id)
}

// UpgradeByClone implements postgres.Upgrader.
func (s *Server) UpgradeByClone(ctx context.Context, id string, target postgres.UpgradeTarget) error {
	return s.upgrader.CommitForClone(ctx, id, target)
}

// RollBackUpgrade implements postgres.Upgrader.
func (s *Server) RollBackUpgrade(ctx context.Context) error {
	return s.upgrader.RollBack(ctx)
}

// RunPostUpgradeMaintenance implements postgres.Upgrader. It finds the pgBackRest stanza in archive_command.
func (s *Server) RunPostUpgradeMaintenance(ctx context.Context) (warnings []string, err error) {
	return s.upgrader.RunPostUpgradeMaintenance(ctx)
}

// RemoveOldVersion implements postgres.Upgrader.
func (s *Server) RemoveOldVersion(ctx context.Context) error {
	return s.upgrader.RemoveOldVersion(ctx)
}
