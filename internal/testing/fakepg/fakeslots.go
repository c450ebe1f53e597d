package fakepg

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// SyncSlots implements postgres.SlotManager.
func (f *Fake) SyncSlots(ctx context.Context, w postgres.DesiredSlots) (missing []string, err error) {
	names := slices.Sorted(maps.Keys(w.Wanted))
	err = f.runServerCall(ctx, "SyncSlots", fmt.Sprint(names), func(s *FakeState) {
		physical, logical := map[string]wal.LSN{}, map[string]wal.LSN{}
		for _, name := range names {
			desired := w.Wanted[name]
			at, ok := s.LogicalSlots[name]
			switch {
			case !desired.Logical() && s.Role == postgres.RolePrimary && s.Slots[name] == 0:
				physical[name] = s.LSN // A new slot reserves WAL immediately.
			case !desired.Logical():
				physical[name] = max(desired.At, s.Slots[name])
			case ok && s.Role == postgres.RoleReplica:
				logical[name] = max(min(desired.At, s.LSN), at)
			case ok:
				logical[name] = at
			case s.Role == postgres.RolePrimary:
				logical[name] = s.LSN
			case desired.At != 0:
				missing = append(missing, name)
			}
		}
		s.Slots, s.LogicalSlots = physical, logical
	})
	return missing, err
}

// CopySlots implements postgres.SlotManager.
func (f *Fake) CopySlots(ctx context.Context, w postgres.DesiredSlots, names []string) error {
	return f.runCall(ctx, "CopySlots", fmt.Sprint(names), func(s *FakeState) error {
		if f.process != nil {
			return errors.New("fake: the server is running")
		}
		for _, name := range names {
			s.LogicalSlots[name] = w.Wanted[name].At
		}
		return nil
	})
}
