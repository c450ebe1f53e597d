package backups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

// trigger holds the facts whose change makes the scheduler observe the repository at once.
type trigger struct {
	generation    uint64
	configVersion uint64
	isArchiving   bool
	hasBacklog    bool
	isStalled     bool // the archiver makes no progress
}

func (s *scheduler) currentTrigger() trigger {
	settings, _ := s.Settings.Current()
	r := s.Member.Report()
	t := trigger{generation: settings.Generation, configVersion: r.Cluster.Config.Version, isArchiving: s.trigger.isArchiving}
	if r.Server.Responding {
		t.isArchiving = r.Server.Archived != 0
	}
	isBacklogArchived := s.term.timeline == 1 || r.Cluster.Status.Archive.Timeline == s.term.timeline
	t.hasBacklog = !isBacklogArchived && time.Since(s.startedAt) < backlogTimeout
	t.isStalled = !s.archivedAt.IsZero() && time.Since(s.archivedAt) > archiverStallTimeout
	return t
}

func (s *scheduler) trackArchiver() {
	server := s.Member.Report().Server
	switch isPending := server.Archived != 0 && server.Archived+wal.LSN(server.Control.WALSegmentSize) <= server.Current; {
	case !server.Responding:
	case !isPending:
		s.archivedAt = time.Time{}
	case server.Archived != s.archived || s.archivedAt.IsZero():
		s.archived = server.Archived
		s.archivedAt = time.Now()
	}
}

func (s *scheduler) isObservationDue() bool {
	switch {
	case s.currentTrigger() != s.trigger:
		return true
	case !s.isComplete, s.writeErr != nil:
		return s.observeRetry.isOver()
	case s.observeErr != nil || s.trigger.isStalled || s.Member.Report().Server.Archived != s.inventory.archivedUntil:
		return time.Since(s.attemptedAt) >= observeInterval
	}
	return time.Since(s.attemptedAt) >= idleObserveInterval
}

// extentFor returns the listing that precedes and follows a job. An expiry must not rely on a backup or on WAL that has been lost
// since it was last listed.
func extentFor(kind backup.JobKind) listing {
	if kind == backup.JobExpiry {
		return listAll
	}
	return listNew
}

// extentForReader returns the listing for an operator, who should not wait long.
func (s *scheduler) extentForReader() listing {
	if s.listingTime < time.Second {
		return listAll
	}
	return listNew
}

// observe updates the manifest and the inventory. It does nothing during an expiry, which would look like damage.
func (s *scheduler) observe(ctx context.Context, extent listing) {
	settings, ok := s.settings()
	if isExpiring := s.running != nil && s.running.Kind == backup.JobExpiry; isExpiring || !ok {
		return
	}
	call, cancel := context.WithTimeout(ctx, repositoryTimeout)
	defer cancel()
	s.trigger = s.currentTrigger()
	hadFault := s.fault() != nil
	s.writeErr = nil
	began := time.Now()
	s.listingOverdueAt.Store(new(began.Add(max(minListingTimeout, 3*s.listingTime))))
	inv, err := s.readRepository(call, settings, extent)
	s.listingOverdueAt.Store(nil)
	switch s.isComplete = err == nil; {
	case s.isComplete:
		if s.extent = extent; extent == listAll || s.inventory == nil {
			s.listingTime = time.Since(began)
		}
		if s.writeErr == nil && !s.term.readOnly {
			s.writeErr = testWrite(call, s.surveyor.repo, inv.catalog.Space, s.trigger.isStalled)
		}
		err = s.surveyor.complete(call, inv)
		s.inventory, s.observedAt = inv, time.Now()
		s.inventoryStatus = inv.status()
	case errors.Is(err, errEmptied):
		s.inventory, s.observedAt = nil, time.Now()
		s.cancelObsoleteJob()
	}
	s.attemptedAt, s.observeErr = time.Now(), err
	if errors.Is(s.writeErr, backup.ErrFull) { // Archiving waits for an expiry, which must not wait for the test.
		s.testing.abandon("the repository is full")
	}

	switch fault := s.fault(); {
	case fault != nil:
		s.observeRetry.fail(minObserveBackoff, observeInterval)
		if !hadFault && ctx.Err() == nil {
			s.Log.Warn("backup repository is unavailable", "fault", faultOf(fault), "error", fault)
		}
	case hadFault:
		s.Log.Info("backup repository is available again")
		s.observeRetry = backoff{}
		s.hasExpiredWhileFull = false
		// The fault explains why the archiver has made no progress so far, so that must not count as another one.
		s.archivedAt = time.Time{}
		for _, retry := range s.jobRetries { // The jobs that the fault has failed need not wait any longer.
			retry.until = time.Time{}
		}
	}
}

// fault returns why the last observation could not list the repository or write to it, or nil.
func (s *scheduler) fault() error {
	if !s.isComplete {
		return s.observeErr
	}
	return s.writeErr
}

// cancelObsoleteJob cancels a job that began before the repository was emptied. A backup would otherwise complete without its
// first files, and replace the new list of backups with the one that it has read.
func (s *scheduler) cancelObsoleteJob() {
	const because = "the repository was emptied"
	s.running.abandon(because)
	s.testing.abandon(because)
}

// attach prepares the repository once in a term, and whenever `pgregent backup enable` has written a new manifest.
func (s *scheduler) attach(ctx context.Context, m Manifest) error {
	repo := s.surveyor.repo
	switch isNew := m.Current.SystemID == ""; {
	case isNew:
		s.cancelObsoleteJob()
		s.surveyor.forgetHistoryFiles()
	case s.isAttached:
		return nil
	default:
		// The repository has just responded, and the first listing of a large one is slow.
		s.listingOverdueAt.Store(nil)
		if _, err := s.surveyor.readCatalog(ctx, listNew); err != nil { // Attach would create an emptied repository again.
			return asEmptied(err)
		}
	}
	formerSystemID := s.Member.Report().Cluster.Upgrade.FormerSystemID(s.term.systemID)
	if err := repo.Attach(ctx, s.term.systemID, formerSystemID); err != nil {
		return fmt.Errorf("prepare the repository: %w", err)
	}
	s.isAttached = true
	return nil
}

// readRepository also updates the manifest. If only that fails, it sets writeErr.
func (s *scheduler) readRepository(ctx context.Context, settings protected.Settings, extent listing) (*inventory, error) {
	if s.term.takenOver {
		return nil, errTakenOver
	}
	if s.surveyor == nil {
		repo, err := s.openAt(ctx, s.term.location)
		if err != nil {
			return nil, err
		}
		s.surveyor = &surveyor{repo: repo, scanner: s.Copier, tempDir: s.TempDir}
	}
	repo := s.surveyor.repo
	if s.term.readOnly {
		manifest, err := ReadManifest(ctx, repo, s.term.location.Key)
		if err != nil {
			return nil, err
		}
		return s.surveyor.readInventory(ctx, manifest, 0, extent)
	}

	r := s.Member.Report()
	fallback := &Manifest{}
	if s.inventory != nil {
		fallback = &s.inventory.manifest
	}
	manifest, err := s.updateManifest(ctx, repo, *settings.Backups, fallback, func(m *Manifest) error {
		if err := s.attach(ctx, *m); err != nil {
			return err
		}
		m.Scope, m.Users = r.Scope, s.Users()
		if m.Settings.Generation <= settings.Generation {
			m.setSettings(settings, r.Cluster.Config.Raw)
		}
		return s.advance(ctx, m)
	})
	if errors.Is(err, errTakenOver) {
		err = errors.Join(err, s.stopArchiving(ctx, *settings.Backups))
	}
	if errors.Is(err, errNotWritable) {
		s.writeErr = err
	} else if err != nil {
		return nil, err
	}
	archivedUntil := r.Server.Archived
	if s.trigger.hasBacklog {
		archivedUntil = 0
	}
	return s.surveyor.readInventory(ctx, manifest, archivedUntil, extent)
}
