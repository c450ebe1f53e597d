package verify

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// pg_xact has two bits for each transaction, and no checksums. If a server loses a commit there, the rows of that transaction
// disappear although their pages are sound.
const (
	xactsPerByte    = 4
	xactsPerSegment = 32 * pageSize * xactsPerByte

	statusCommitted    = 1
	statusSubcommitted = 3 // lasts only while a commit is being recorded
)

// finishedXactsSQL returns the range of transactions that had finished before the last checkpoint or restartpoint, which has
// written their status to disk. A shutdown checkpoint has 0 as the end.
const finishedXactsSQL = "SELECT xidsend(oldest_xid) || xidsend(oldest_active_xid) FROM pg_control_checkpoint()"

// verifyCommitLog adds damage to the result if a peer has a commit in pg_xact that the local files must have and do not.
func (r *verificationRun) verifyCommitLog(ctx context.Context) error {
	bounds, err := r.local.queryValue(ctx, finishedXactsSQL)
	if err != nil {
		return err
	}
	first := binary.BigEndian.Uint32(bounds)
	end := binary.BigEndian.Uint32(bounds[4:])
	if end == 0 {
		return nil
	}
	for int32(end-first) > 0 { // Transaction IDs wrap around.
		count := min(end-first, xactsPerSegment-first%xactsPerSegment)
		if damaged, err := r.verifyCommitSegment(ctx, first, count); damaged || err != nil {
			return err
		}
		first += count
	}
	return nil
}

// verifyCommitSegment verifies count transactions that are in one file.
func (r *verificationRun) verifyCommitSegment(ctx context.Context, first, count uint32) (damaged bool, _ error) {
	path := fmt.Sprintf("pg_xact/%04X", first/xactsPerSegment)
	ours, err := os.ReadFile(r.Dir.Join(path))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	for _, p := range r.peers {
		theirs, err := p.queryValue(ctx, "SELECT pg_read_binary_file($1, 0, $2, true)", path, xactsPerSegment/xactsPerByte)
		if err != nil {
			return false, err
		}
		xid, found := findLostCommit(ours, theirs, first, count)
		if !found {
			continue
		}
		// VACUUM may have removed the file since the checkpoint. It advances datfrozenxid first.
		isNeeded, err := r.local.evalCondition(ctx, "max(age(datfrozenxid)) >= age($1::xid) FROM pg_database", xid)
		if !isNeeded {
			return false, err
		}
		if err := errors.Join(r.checkPeerHasLocalHistory(ctx, p), r.checkServerStateUnchanged(ctx)); err != nil {
			return false, err
		}
		r.result.Damage = append(r.result.Damage,
			fmt.Sprintf("the commit log (%s): transaction %d is committed on %s and not here", path, xid, p.source.Name))
		return true, nil
	}
	return false, r.throttle(ctx, len(ours)/pageSize)
}

// findLostCommit returns the last transaction that is committed only in theirs. A file with a status that no finished transaction
// has may be damaged itself, and is no evidence.
func findLostCommit(ours, theirs []byte, first, count uint32) (lost uint32, found bool) {
	for i := range count {
		xid := first + i
		switch status := xactStatus(theirs, xid); {
		case status == statusSubcommitted:
			return 0, false
		case status == statusCommitted && xactStatus(ours, xid) != statusCommitted:
			lost = xid
			found = true
		}
	}
	return lost, found
}

// xactStatus returns 0, which means in progress, if the file is too short.
func xactStatus(segment []byte, xid uint32) byte {
	offset := int(xid % xactsPerSegment / xactsPerByte)
	if offset >= len(segment) {
		return 0
	}
	return segment[offset] >> (xid % xactsPerByte * 2) & 3
}
