package lease

import (
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// errOld is that of a record from a backup of the store. Whom it names held the lease once, and might give it back
// while the last holder still takes writes: it is worth as much as one that cannot be read (R4d).
var errOld = errors.New("the lease record is an old one, from a backup of the store")

// ParseStamp reads what String writes.
func ParseStamp(s string) (Stamp, error) {
	var out Stamp
	if _, err := fmt.Sscanf(s, "%d.%d", &out.Epoch, &out.Counter); err != nil {
		return Stamp{}, fmt.Errorf("lease: %q is no epoch.counter: %w", s, err)
	}
	return out, nil
}

// Stamp is the record's.
func (r Record) Stamp() Stamp { return Stamp{max(r.Epoch, r.Rank), r.Counter} }

// above makes the record, which is about to be written, newer than every write that is known of. That takes more than
// the next counter when the holder took the lease, or renewed it, in a store that was restored from a backup.
func (r Record) above(newest Stamp) Record {
	if r.Stamp().Compare(newest) <= 0 {
		r.Rank = newest.Epoch + 1
	}
	return r
}

// KnowStamp tells the lease of a write of the record that others know of now (R4d). It counts from the next read on
// that Compare is told of. One that cannot be, see mostAhead, is ignored: it would use the epochs up. A real one is
// kept by those who vote all the same, who refuse what is below it.
func (l *Lease) KnowStamp(s Stamp, now time.Duration) {
	if s.Compare(l.heard) > 0 && (s.Epoch <= l.newest.Epoch || s.Epoch-l.newest.Epoch <= mostAhead) {
		l.heard, l.heardAt = s, now
	}
}

// Compare holds the record that was observed last to what others know of, when the read was sent after they had said
// so: an older one is from a backup of the store. Whoever has waited for it begins anew, because its holder may have
// renewed it long after.
func (l *Lease) Compare(sent, arrived time.Duration) {
	if l.heardAt >= sent || l.heard.Compare(l.newest) <= 0 {
		return
	}
	l.newest = l.heard
	if l.judge(); errors.Is(l.recordErr, errOld) {
		l.since, l.votes = arrived, nil
	}
}

// Outdated is the newest write of the record that is known of, when the store has an older record than that; else zero.
// The holder makes its record newer once it has heard of it. Of a record that is gone nobody is told: a cluster that
// could not be created is forgotten, and another member may create it at once.
func (l *Lease) Outdated() Stamp {
	if errors.Is(l.recordErr, errOld) {
		return l.newest
	}
	return Stamp{}
}

// judge reads the record that was observed last, if there was one.
func (l *Lease) judge() {
	if l.item.Version == dcs.Absent {
		return
	}
	l.record, l.recordErr = ParseRecord(l.item.Value)
	if l.recordErr != nil {
		return
	}
	l.seen = true
	if s := l.record.Stamp(); s.Compare(l.newest) < 0 && !l.wrote(l.record) {
		l.recordErr = fmt.Errorf("%w: it is of epoch %d, and epoch %d is known", errOld, s.Epoch, l.newest.Epoch)
		if s.Epoch == l.newest.Epoch {
			l.recordErr = fmt.Errorf("%w: it is renewal %d, and renewal %d is known", errOld, s.Counter, l.newest.Counter)
		}
		l.record = Record{}
		return
	}
	l.newest = newer(l.newest, l.record.Stamp())
	l.lastList, l.listKnown = l.record.List(), true
}

// wrote reports whether a record is of the epoch that is open here. It stays this node's, however old it is: nobody
// demotes a leader by hearsay. Once the epoch is closed, another one may have taken the lease after that record.
func (l *Lease) wrote(r Record) bool {
	return l.open && r.Nonce == l.id.Nonce && r.Epoch == l.epoch
}
