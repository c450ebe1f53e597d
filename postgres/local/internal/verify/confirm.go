package verify

import (
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/wal"
)

// tornReadDelay is the time allowed for a write that overlapped a read to finish.
const tornReadDelay = time.Second

// confirmPageInvalid returns a damageError if a page is invalid or ahead of the WAL, and stays so.
func (r *verificationRun) confirmPageInvalid(ctx context.Context, rel relation, block uint32) error {
	const attempts = 10
	var previous page
	for range attempts {
		p, err := r.readLocalPage(rel, block)
		if err != nil {
			return err
		}
		if err := r.refreshLocalWALEnd(ctx); err != nil {
			return err
		}
		switch valid := p.isValid(block, r.result.Checksums); {
		case valid && p.lsn() <= r.walEnd:
			return nil
		case *p != previous:
			previous = *p
		case valid:
			return damageError(fmt.Sprintf("block %d has LSN %s, which is beyond the end of the WAL", block, p.lsn()))
		default:
			return damageError(fmt.Sprintf("block %d has an invalid checksum or header", block))
		}
		if err := osproc.Sleep(ctx, tornReadDelay); err != nil {
			return err
		}
	}
	return fmt.Errorf("block %d of %s was invalid and different in each of %d reads", block, rel.Path, attempts)
}

func (r *verificationRun) refreshLocalWALEnd(ctx context.Context) error {
	text, err := r.local.queryValue(ctx,
		"SELECT (CASE WHEN pg_is_in_recovery() THEN "+standbyEndSQL+" ELSE pg_current_wal_insert_lsn() END)::text")
	if err != nil {
		return err
	}
	return r.walEnd.UnmarshalText(text)
}

const notExclusivelyLockedSQL = `NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'relation' AND database IN (0, $1::oid)
	AND relation = $2 AND mode = 'AccessExclusiveLock' AND granted)`

// confirmPageOutdated returns a damageError if the peer's version of a page proves that the local one has lost a
// change. The package comment explains how its steps rule out differences that are not damage, such as hint bits or a
// truncation by VACUUM.
func (r *verificationRun) confirmPageOutdated(ctx context.Context, rel relation, block uint32, p peer) error {
	ours, err := r.readLocalPage(rel, block)
	if err != nil {
		return err
	}
	if !ours.isValid(block, r.result.Checksums) {
		return r.confirmPageInvalid(ctx, rel, block)
	}
	isOutdated := func() (bool, error) {
		theirs, err := p.readPage(ctx, rel, block)
		isEvidence := theirs.isValid(block, p.checksums) && r.mustBeOnDisk(theirs.lsn())
		return isEvidence && ours.isOutdatedBy(theirs), err
	}
	if outdated, err := isOutdated(); !outdated {
		return err
	}
	if err := p.awaitCatchUpWith(ctx, r.local, awaitTimeout); err != nil {
		return err
	}
	if err := p.awaitCondition(ctx, awaitTimeout, "release its lock on "+rel.Name, notExclusivelyLockedSQL, rel.DatabaseOID, rel.OID); err != nil {
		return err
	}
	if err := r.checkPeerHasLocalHistory(ctx, p); err != nil {
		return err
	}
	if outdated, err := isOutdated(); !outdated {
		return err
	}
	// Without checksums, only a second read shows that the first did not overlap a write.
	if again, err := r.readLocalPage(rel, block); err != nil || again.lsn() != ours.lsn() {
		return err
	}
	if ours.isNew() {
		return damageError(fmt.Sprintf("block %d is missing or zeroed, but has data on %s", block, p.source.Name))
	}
	return damageError(fmt.Sprintf("block %d is older than on %s", block, p.source.Name))
}

// checkPeerHasLocalHistory returns an error unless the peer's history includes the WAL that has changed the local files.
func (r *verificationRun) checkPeerHasLocalHistory(ctx context.Context, p peer) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	control, err := datadir.ReadControl(r.Dir.Path)
	if err != nil {
		return err
	}
	info, err := r.Remote.Identify(ctx, p.source)
	if err != nil {
		return err
	}
	related := info.SystemID == control.SystemID && info.ConflictingTimeline == 0
	for _, at := range []wal.Position{control.Checkpoint, control.MinRecovery} {
		if contained := at.LSN == 0 || info.History.Contains(at); !contained || !related {
			return fmt.Errorf("the timeline history of %s does not contain the local position %s", p.source.Name, at)
		}
	}
	return nil
}
