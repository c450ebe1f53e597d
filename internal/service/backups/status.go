package backups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/postgres/backup"
)

func (s *scheduler) status() backup.Status {
	status := *s.published.Load()
	if status.Running != nil {
		step, _ := s.progress.Load(status.Running.Kind)
		status.Running = new(*status.Running)
		status.Running.Progress, _ = step.(string)
	}
	if at := s.listingOverdueAt.Load(); at != nil && time.Now().After(*at) && status.Fault == "" {
		status = status.AsUnconfirmed()
		status.Fault = backup.FaultUnreachable
		status.RepositoryError = "the repository does not respond"
	}
	return status
}

// publish updates the status, and stores it in the DCS if it has changed.
func (s *scheduler) publish(ctx context.Context) {
	settings, ok := s.settings()
	if !ok || ctx.Err() != nil {
		return
	}
	status := withSettings(s.newStatus(*settings.Backups), *settings.Backups)
	status.MemberErrors = s.memberErrors
	s.published.Store(new(status))

	status.MemberErrors = nil // The DCS would keep them after the repair.
	status = abridge(status)
	status.Policy.TestQuery = backup.Query{} // It is a protected setting, and may reveal data.
	unchanged := status
	unchanged.ObservedAt = s.stored.ObservedAt
	unchanged.Space = s.stored.Space
	c := s.Member.Report().Cluster
	isStored := c.Backups.Present || time.Since(s.storedAt) < observeInterval
	isCurrent := bytes.Equal(cluster.EncodeBackups(unchanged), cluster.EncodeBackups(s.stored)) &&
		status.ObservedAt.Sub(s.stored.ObservedAt).Abs() < republishInterval
	if isStored && isCurrent && !s.storedAt.IsZero() || !s.storeRetry.isOver() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ops.DCSTimeout)
	defer cancel()
	err := s.Member.Commit(ctx, dcs.Txn{
		// The condition keeps the key out of a DCS from which the cluster was removed.
		If:   []dcs.Cond{{Key: cluster.KeyInitialize, Version: dcs.Version(c.Initialize.Version)}},
		Then: []dcs.Op{dcs.Put(cluster.KeyBackups, cluster.EncodeBackups(status))},
	})
	if err != nil {
		s.storeRetry.fail(minObserveBackoff, observeInterval) // The agent reports a DCS that fails.
		return
	}
	s.stored, s.storedAt, s.storeRetry = status, time.Now(), backoff{}
}

// abridge limits the size of a status for the DCS, where every member reads it in every HA cycle. It keeps the newest entries
// of each list, and the older ones without which the cluster would be judged differently.
func abridge(s backup.Status) backup.Status {
	var isCut [5]bool
	s.Backups, isCut[0] = keepNewest(s.Backups, func(e backup.Entry) any { return [...]bool{e.Unusable == "", e.LastResort, e.Base == ""} })
	s.Ranges, isCut[1] = keepNewest(s.Ranges, func(r backup.Range) any { return r.Timeline == 0 })
	s.Defects, isCut[2] = keepNewest(s.Defects, func(d backup.Defect) any { return backup.Defect{Kind: d.Kind, Superseded: d.Superseded} })
	if s.LastTest != nil {
		s.LastTest = new(*s.LastTest)
		s.LastTest.Damage, isCut[3] = keepNewest(s.LastTest.Damage, func(d backup.Damage) any { return d.Label == "" })
		s.LastTest.Failures, isCut[4] = keepNewest(s.LastTest.Failures, func(string) any { return nil })
	}
	s.Abridged = s.Abridged || slices.Contains(isCut[:], true)
	return s
}

// keepNewest returns the last maxPublishedEntries of a list and the last one of each kind, and reports whether any is left out.
func keepNewest[T any](list []T, kindOf func(T) any) (kept []T, isCut bool) {
	hasKind := map[any]bool{}
	for _, entry := range slices.Backward(list) {
		if kind := kindOf(entry); len(kept) < maxPublishedEntries || !hasKind[kind] {
			hasKind[kind] = true
			kept = append(kept, entry)
		}
	}
	slices.Reverse(kept)
	return kept, len(kept) < len(list)
}

func (s *scheduler) newStatus(settings protected.Backups) (status backup.Status) {
	isEmptied := errors.Is(s.observeErr, errEmptied)
	switch earlier := s.published.Load(); {
	case isEmptied:
		status.ObservedAt = s.observedAt
	case s.inventory != nil:
		status = s.inventoryStatus
		status.ObservedAt = s.observedAt
	case earlier.Repository == withSettings(status, settings).Repository:
		status = backup.Status{ObservedAt: earlier.ObservedAt, Backups: earlier.Backups, LastTest: earlier.LastTest,
			Untested: earlier.Untested, Abridged: earlier.Abridged}
	}
	if !s.isComplete && !isEmptied {
		status = status.AsUnconfirmed()
	}
	if s.trigger.hasBacklog {
		status.Defects = slices.DeleteFunc(slices.Clone(status.Defects), func(d backup.Defect) bool {
			return d.Kind == backup.DefectArchiveGap
		})
		status.Untested = false
	}
	if err := cmp.Or(s.fault(), s.observeErr); err != nil {
		status.Fault = faultOf(err)
		status.RepositoryError = err.Error()
	}
	if job := cmp.Or(s.running, s.testing); job != nil {
		status.Running = new(job.Job)
	}
	status.PostponedExpiry = s.postponedExpiry
	if failure, ok := last(s.failures); ok {
		status.LastFailure = &failure
	}
	if why := s.whyWaiting(); why != nil {
		status.Waiting = why.Error()
	} else if s.inventory != nil && !s.trigger.hasBacklog { // Until then, a gap cannot be told from a backlog.
		next := s.inventory.nextBackup(settings.Policy.WithDefaults())
		status.NextBackupAt = slices.MaxFunc([]time.Time{next.at, s.jobRetries[backup.JobBackup].until}, time.Time.Compare)
	}
	return status
}
