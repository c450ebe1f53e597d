package backups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/format/redact"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/postgres/backup"
)

const (
	// readerPollTimeout limits the requests with which the leader asks all members for their restores.
	readerPollTimeout = 5 * time.Second
	// readerPollInterval is how often it asks again while an expiry is postponed.
	readerPollInterval = 15 * time.Second
)

// postponeExpiry reports whether an expiry that is due must wait, because a restore may be reading the repository.
//
// The whole expiry waits, since a restore that is still searching for its target does not know yet which backup it needs. There is
// no deadline either: a restore can take days, and its backup may be the only one that reaches the target. Instead, the status
// says since when the expiry has waited and why, so that `pgregent check` reports a restore that hangs, or a forged member.
func (s *scheduler) postponeExpiry(ctx context.Context, settings protected.Settings) bool {
	reader := s.findReader(ctx, settings)
	if reader == "" {
		s.postponedExpiry = nil
		return false
	}
	since := time.Now()
	if s.postponedExpiry != nil {
		since = s.postponedExpiry.Since
	} else {
		s.Log.Info("postponed the expiry of backups", "reason", reader)
	}
	s.postponedExpiry = &backup.Postponement{Since: since, Reason: reader}
	s.jobRetries[backup.JobExpiry].until = time.Now().Add(readerPollInterval)
	return true
}

// findReader describes a restore that may be reading the repository, or returns "" if there is none.
//
// It need not look for restore tests. Whichever member runs one, it is a job of the scheduler, which runs one job at a time.
func (a access) findReader(ctx context.Context, settings protected.Settings) string {
	if settings.Restore != nil {
		return fmt.Sprintf("restore in place %s is in progress", settings.Restore.ID)
	}
	ctx, cancel := context.WithTimeout(ctx, readerPollTimeout)
	defer cancel()
	for _, m := range a.Member.Report().Cluster.Members {
		if isPatroni := m.Pgregent == ""; isPatroni {
			continue
		}
		list, err := a.ListCopies(ctx, m)
		if err != nil { // A member that the leader cannot reach may still reach the repository.
			return fmt.Sprintf("%s cannot be asked whether it is restoring a copy: %v", redact.Printable(m.Name), err)
		}
		for _, c := range list.Copies {
			if c.State.InProgress() {
				return fmt.Sprintf("%s is restoring copy %s", redact.Printable(m.Name), redact.Printable(c.ID))
			}
		}
	}
	return ""
}

// ExplainFailure returns err, the error of a restore, and names the cause if the backup has expired since the restore was planned.
// That happens if the expiry began first. The tool and PostgreSQL only report a missing file then. For a damaged backup, it
// names the remedy.
func (m *Manager) ExplainFailure(ctx context.Context, repo backup.Repository, r backup.Recovery, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, repositoryTimeout)
	defer cancel()
	switch catalog, listErr := repo.Catalog(ctx); {
	case listErr != nil:
	case !hasLabel(catalog.Backups, r.Backup.Label):
		return fmt.Errorf("backup %s has expired since the restore was planned, and `pgregent backup list` shows what can still be "+
			"restored: %w", r.Backup.Label, err)
	case errors.Is(err, backup.ErrDamaged):
		return fmt.Errorf("%w; run `pgregent backup test`, which marks the damaged backups, and then repeat the restore, which uses an "+
			"earlier backup if one reaches the target", err)
	}
	return err
}
