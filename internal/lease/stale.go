package lease

import (
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// errStaleRecord marks a record from a backup of the DCS. Its holder might release it while the actual leader still
// accepts writes, so it is treated like an unreadable record (R4d).
var errStaleRecord = errors.New("the lease record is outdated, probably because the DCS was restored from a backup")

// ParseStamp parses the output of Stamp.String.
func ParseStamp(s string) (Stamp, error) {
	var out Stamp
	if _, err := fmt.Sscanf(s, "%d.%d", &out.Epoch, &out.Counter); err != nil {
		return Stamp{}, fmt.Errorf("lease: invalid stamp %q, expected epoch.counter: %w", s, err)
	}
	return out, nil
}

// Stamp returns the record's stamp.
func (r Record) Stamp() Stamp { return Stamp{max(r.Epoch, r.Rank), r.Counter} }

// withStampAbove returns r with a stamp above newest, for writing. Incrementing the counter is not enough if the holder
// acquired or renewed the lease in a DCS that was restored from a backup.
func (r Record) withStampAbove(newest Stamp) Record {
	if r.Stamp().Compare(newest) <= 0 {
		r.Rank = newest.Epoch + 1
	}
	return r
}

// ReportStamp records a write of the record that another member reports (R4d). It takes effect with the next read that is
// passed to CheckStale. An implausible stamp (see maxEpochJump) is ignored, because it could exhaust the epochs. If it
// is genuine, the voters still know it and refuse anything lower.
func (l *Lease) ReportStamp(s Stamp, now time.Duration) {
	if s.Compare(l.reportedStamp) > 0 && (s.Epoch <= l.newestStamp.Epoch || s.Epoch-l.newestStamp.Epoch <= maxEpochJump) {
		l.reportedStamp, l.stampReportedAt = s, now
	}
}

// CheckStale checks the last observed record against the stamps that other members reported before the read was sent. An
// older record comes from a backup of the DCS. The waiting time then restarts, because the holder may have renewed long
// after that record.
func (l *Lease) CheckStale(sent, arrived time.Duration) {
	if l.stampReportedAt >= sent || l.reportedStamp.Compare(l.newestStamp) <= 0 {
		return
	}
	l.newestStamp = l.reportedStamp
	if l.evaluateRecord(); errors.Is(l.recordErr, errStaleRecord) {
		l.versionFirstSeenAt, l.votes = arrived, nil
	}
}

// RestoreMetadata handles a record of this node's open epoch that a restore of the DCS has set back (R16). metadata was
// read from the record with the given stamp. If that record is newer than the last observed one, its metadata applies,
// and the next renewal or release writes it back.
func (l *Lease) RestoreMetadata(stamp Stamp, metadata string) {
	if l.isOwnRecord(l.record) && l.record.Stamp().Compare(stamp) < 0 && metadata != "" {
		l.record.Metadata = []byte(metadata)
	}
}

// NewerKnownStamp returns the newest known stamp if the DCS has an older record, and the zero Stamp otherwise. The
// holder raises its record's stamp when it learns of that. An absent record is not reported, because a failed bootstrap
// is discarded and another member may retry at once.
func (l *Lease) NewerKnownStamp() Stamp {
	if errors.Is(l.recordErr, errStaleRecord) {
		return l.newestStamp
	}
	return Stamp{}
}

// evaluateRecord parses the last observed record, if any, and checks whether it is stale.
func (l *Lease) evaluateRecord() {
	if l.recordItem.Version == dcs.Absent {
		return
	}
	l.record, l.recordErr = ParseRecord(l.recordItem.Value)
	if l.recordErr != nil {
		return
	}
	l.recordSeen = true
	if s := l.record.Stamp(); s.Compare(l.newestStamp) < 0 && !l.isOwnRecord(l.record) {
		l.recordErr = fmt.Errorf("%w (it has epoch %d, but epoch %d was already seen)", errStaleRecord, s.Epoch, l.newestStamp.Epoch)
		if s.Epoch == l.newestStamp.Epoch {
			l.recordErr = fmt.Errorf("%w (it has renewal %d, but renewal %d was already seen)",
				errStaleRecord, s.Counter, l.newestStamp.Counter)
		}
		l.record = Record{}
		return
	}
	l.newestStamp = maxStamp(l.newestStamp, l.record.Stamp())
	l.lastList, l.listKnown = l.record.FailsafeList(), true
}

// isOwnRecord reports whether r belongs to this node's open epoch. Such a record is never stale, so that another
// member's report cannot demote a leader. Once the epoch is closed, another member may have acquired the lease after r.
func (l *Lease) isOwnRecord(r Record) bool {
	return l.epochOpen && r.Nonce == l.id.Nonce && r.Epoch == l.epoch
}
