package copies

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/walrecord"
	"github.com/pgregent/pgregent/postgres/wal"
)

// stopsBefore reports whether a record is the first that the target excludes.
func stopsBefore(r backup.Recovery, record walrecord.Record) bool {
	if r.Target.LSN != 0 {
		return record.Start >= r.Target.LSN
	}
	switch c, isCompletion := record.Completion(r.Backup.Major); {
	case !isCompletion:
		return false
	case r.Target.XID != 0:
		return c.XID == uint32(r.Target.XID) // The WAL has no epochs.
	default:
		return !r.Target.Time.IsZero() && c.Committed && c.Time.After(r.Target.Time)
	}
}

// maxLookaheadSegments limits how far precedesExcludedCommit reads, because the segments stay in the spool directory meanwhile.
const maxLookaheadSegments = 64

// precedesExcludedCommit reports whether the replay must stop before a record although the target does not exclude it.
//
// A time or a transaction ID only selects a commit, and some commands take effect before theirs. DROP DATABASE invalidates the
// database and removes its files first, so a replay up to its commit would lose the database. The replay therefore stops before
// such a record, unless that would leave out a commit that the target includes. checkDatabases reports that case.
func (p *replayer) precedesExcludedCommit(record walrecord.Record) bool {
	r := p.in.record.Recovery
	selectsCommit := r.Target.XID != 0 || !r.Target.Time.IsZero()
	mayStopHere := record.Start >= max(r.Backup.Stop.LSN, p.lookedAheadTo)
	if !selectsCommit || !mayStopHere || !record.TakesEffectBeforeCommit(r.Backup.Major) {
		return false
	}
	limit := record.End + wal.LSN(maxLookaheadSegments*p.archive.segmentSize)
	for ahead := p.archive.records.Clone(); ; {
		next, err := ahead.Next()
		if err != nil || next.Start > limit {
			return false // The replay reports the error when it gets there.
		}
		if stopsBefore(r, next) {
			return true
		}
		p.lookedAheadTo = next.End
		if c, _ := next.Completion(r.Backup.Major); c.Committed || next.PreparesTransaction() {
			return false
		}
	}
}

// stopsAfter reports whether a record is the last that the target includes.
func stopsAfter(r backup.Recovery, record walrecord.Record) bool {
	if r.Target.LSN != 0 {
		return record.End >= r.Target.LSN
	}
	name, _, isRestorePoint := record.RestorePoint()
	return isRestorePoint && r.Target.Name != "" && name == r.Target.Name
}

// checkReachedAtEnd returns an error unless the whole archived WAL is what the target asks for. lastCommit is the time of its
// last commit.
func checkReachedAtEnd(r backup.Recovery, lastCommit time.Time) error {
	switch t := r.Target; {
	case t.LSN > r.ArchiveEnd:
		return fmt.Errorf("the archive ends at %v, before the target %v", r.ArchiveEnd, t.LSN)
	case t.XID != 0:
		return fmt.Errorf("transaction %d does not end in the archived WAL after backup %s", t.XID, r.Backup.Label)
	case t.Name != "":
		return fmt.Errorf("the archived WAL after backup %s has no restore point %q", r.Backup.Label, t.Name)
	case t.Time.After(lastCommit) && t.Time.After(r.Branch.EndedAt):
		// An earlier commit may still be in a segment that is not archived.
		return fmt.Errorf("the archived WAL has no commit after %s, so it may be incomplete up to that time",
			t.Time.UTC().Format(time.RFC3339Nano))
	}
	return nil
}
