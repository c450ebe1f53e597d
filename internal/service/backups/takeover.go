package backups

import (
	"context"
	"fmt"

	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
)

var errTakenOver = &api.Refusal{Text: "another cluster, which was restored from the repository, has taken it over; " +
	"stop this cluster, or run `pgregent backup enable` with another repository"}

// whyReadOnly returns the refusal of a request that would write to a repository with ReadOnly set.
func whyReadOnly(s protected.Backups) error {
	if s.TakenOver {
		return errTakenOver
	}
	return errReadOnly
}

// stopArchiving makes all members stop archiving to a repository that another cluster has taken over. Both clusters have the
// same system identifier, so this one's next timeline could collide with the other's. The members keep their WAL.
func (a access) stopArchiving(ctx context.Context, lost protected.Backups) error {
	_, err := a.Settings.Update(ctx, a.Member.Report().Name, func(s *protected.Settings) error {
		// If this member's settings were out of date, the owner in the manifest may be this very cluster.
		if b := s.Backups; b != nil && b.Owner == lost.Owner {
			b.ReadOnly = true
			b.TakenOver = true
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("stop archiving: %w", err)
	}
	return nil
}
