package fakepg

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

var errUpgradePhase = errors.New("fake: the upgrade is not in the required phase")

// CheckUpgrade implements postgres.Upgrader. Every later version is installed.
func (f *Fake) CheckUpgrade(ctx context.Context, target postgres.UpgradeTarget) (check postgres.UpgradeCheck, err error) {
	err = f.runServerCall(ctx, "CheckUpgrade", fmt.Sprint(target.Major), func(s *FakeState) {
		switch check.FromMajor = s.Version / 10000; {
		case target.Major <= check.FromMajor:
			check.Blockers = []string{fmt.Sprintf("the server already runs PostgreSQL %d", check.FromMajor)}
		case s.Role == postgres.RolePrimary:
			check.Outage = time.Second
		}
	})
	return check, err
}

// PrepareUpgrade implements postgres.Upgrader.
func (f *Fake) PrepareUpgrade(ctx context.Context, id string, target postgres.UpgradeTarget) error {
	return f.runServerCall(ctx, "PrepareUpgrade", id, func(s *FakeState) {
		s.Upgrade = postgres.UpgradeState{Phase: postgres.UpgradePrepared, ID: id, FromMajor: s.Version / 10000, ToMajor: target.Major}
	})
}

// DrainSlots implements postgres.Upgrader.
func (f *Fake) DrainSlots(ctx context.Context) error {
	return f.recordCallAndInjectFaults(ctx, "DrainSlots", "")
}

// UpgradePrimary implements postgres.Upgrader.
func (f *Fake) UpgradePrimary(ctx context.Context, id string) (result postgres.UpgradeResult, err error) {
	err = f.runCall(ctx, "UpgradePrimary", id, func(s *FakeState) error {
		result = postgres.UpgradeResult{SystemID: fmt.Sprintf("7%018d", s.Upgrade.ToMajor),
			Checkpoint: wal.Position{Timeline: s.Timeline, LSN: s.LSN}}
		return f.markUpgradeLinked(id, result)
	})
	return result, err
}

// markUpgradeLinked moves a stopped server to postgres.UpgradeLinked. f.mu must be held.
func (f *Fake) markUpgradeLinked(id string, result postgres.UpgradeResult) error {
	s := &f.state
	if s.Upgrade.Phase != postgres.UpgradePrepared || s.Upgrade.ID != id || f.process != nil {
		return errUpgradePhase
	}
	s.Upgrade.Phase, s.Upgrade.Result, s.Data = postgres.UpgradeLinked, result, postgres.DataUnknown
	return nil
}

// OpenUpgradeStream implements postgres.Upgrader. The stream holds only the result of UpgradePrimary.
func (f *Fake) OpenUpgradeStream(ctx context.Context, id string) (stream io.ReadCloser, err error) {
	err = f.runCall(ctx, "OpenUpgradeStream", id, func(s *FakeState) error {
		if s.Upgrade.ID != id || s.Upgrade.Result.SystemID == "" {
			return fs.ErrNotExist
		}
		b, err := json.Marshal(s.Upgrade.Result)
		stream = io.NopCloser(bytes.NewReader(b))
		return err
	})
	return stream, err
}

// RelinkStandby implements postgres.Upgrader.
func (f *Fake) RelinkStandby(ctx context.Context, id string, stream io.Reader) error {
	var result postgres.UpgradeResult
	if err := json.NewDecoder(stream).Decode(&result); err != nil {
		return err
	}
	return f.runCall(ctx, "RelinkStandby", id, func(s *FakeState) error {
		if (wal.Position{Timeline: s.Timeline, LSN: s.LSN}) != result.Checkpoint {
			return postgres.ErrNotAtCheckpoint
		}
		return f.markUpgradeLinked(id, result)
	})
}

// CommitUpgrade implements postgres.Upgrader.
func (f *Fake) CommitUpgrade(ctx context.Context, id string) error {
	return f.runCall(ctx, "CommitUpgrade", id, func(s *FakeState) error {
		if s.Upgrade.ID != id || s.Upgrade.Phase != postgres.UpgradeLinked {
			return errUpgradePhase
		}
		s.Upgrade.Phase, s.Data = postgres.UpgradeCommitted, postgres.DataReady
		s.SystemID, s.Version = s.Upgrade.Result.SystemID, s.Upgrade.ToMajor*10000
		s.Timeline, s.History, s.Slots = 1, wal.History{Tip: 1}, map[string]wal.LSN{}
		return nil
	})
}

// UpgradeByClone implements postgres.Upgrader.
func (f *Fake) UpgradeByClone(ctx context.Context, id string, target postgres.UpgradeTarget) error {
	return f.runCall(ctx, "UpgradeByClone", id, func(s *FakeState) error {
		s.Upgrade = postgres.UpgradeState{Phase: postgres.UpgradeCommitted, ID: id, FromMajor: s.Version / 10000, ToMajor: target.Major}
		s.Data, s.SystemID, s.Version = postgres.DataInterrupted, "", target.Major*10000
		return nil
	})
}

// RollBackUpgrade implements postgres.Upgrader.
func (f *Fake) RollBackUpgrade(ctx context.Context) error {
	return f.runCall(ctx, "RollBackUpgrade", "", func(s *FakeState) error {
		switch s.Upgrade.Phase {
		case postgres.UpgradeCommitted:
			return postgres.ErrUpgradeCommitted
		case postgres.UpgradeLinked:
			s.Data = postgres.DataReady
		}
		s.Upgrade = postgres.UpgradeState{}
		return nil
	})
}

// RunPostUpgradeMaintenance implements postgres.Upgrader.
func (f *Fake) RunPostUpgradeMaintenance(ctx context.Context) (warnings []string, err error) {
	return nil, f.runServerCall(ctx, "RunPostUpgradeMaintenance", "", func(*FakeState) {})
}

// RemoveOldVersion implements postgres.Upgrader.
func (f *Fake) RemoveOldVersion(ctx context.Context) error {
	return f.runCall(ctx, "RemoveOldVersion", "", func(s *FakeState) error {
		if s.Upgrade.Phase != postgres.UpgradeNone && s.Upgrade.Phase != postgres.UpgradeCommitted {
			return errUpgradePhase
		}
		s.Upgrade = postgres.UpgradeState{}
		return nil
	})
}
