package restores

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/postgres/backup"
)

// planner turns the target of one request into a recovery.
type planner struct {
	backups  Backups
	copier   backup.Copier
	progress func(string)
}

// plan returns the recovery for a copy, and when the table of its request was dropped.
func (p planner) plan(ctx context.Context, c api.Copy) (_ backup.Recovery, droppedAt time.Time, err error) {
	requested := c.Request.RestoreTarget
	target := requested.Target
	switch {
	case !c.DroppedAt.IsZero(): // The search has succeeded before a restart.
		return c.Recovery, c.DroppedAt, nil
	case requested.Ago != 0:
		target.Time = c.RequestedAt.Add(-requested.Ago).Truncate(time.Microsecond)
	}
	p.progress("choosing a backup")
	r, err := p.backups.PlanRecovery(ctx, target)
	if err != nil || requested.BeforeDrop == "" {
		return r, time.Time{}, err
	}
	return p.findDrop(ctx, r, cmp.Or(requested.Database, defaultDatabase), requested.BeforeDrop)
}

// findDrop searches the WAL after the backup of latest, and then that between the older backups, newest first.
func (p planner) findDrop(ctx context.Context, latest backup.Recovery, database, table string) (backup.Recovery, time.Time, error) {
	repo, err := p.backups.OpenRepository(ctx)
	if err != nil {
		return backup.Recovery{}, time.Time{}, err
	}
	defer func() { _ = repo.Close() }()
	progress := func(step string) { p.progress("searching for the drop: " + step) }
	for r := latest; ; {
		target, droppedAt, err := p.copier.FindDrop(ctx, repo, r, database, table, progress)
		if !errors.Is(err, backup.ErrNotFound) {
			r.Target = target
			return r, droppedAt, err
		}
		searchedFrom := r.Backup
		r, err = p.backups.PlanRecovery(ctx, backup.Target{LSN: searchedFrom.Stop.LSN - 1, Timeline: latest.Target.Timeline})
		if errors.Is(err, api.ErrRejected) {
			err = &api.Refusal{Text: fmt.Sprintf("database %s has had no drop of a table %s since %s, when backup %s ended; "+
				"check the names of the table and the database, or restore to a time", database, table,
				searchedFrom.StoppedAt.UTC().Format("2006-01-02 15:04:05 MST"), searchedFrom.Label)}
		}
		if err != nil {
			return backup.Recovery{}, time.Time{}, err
		}
		r.ArchiveEnd = searchedFrom.Stop.LSN
	}
}
