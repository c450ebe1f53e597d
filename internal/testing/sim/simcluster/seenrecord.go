package simcluster

import (
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/lease"
)

// leaseObservation is what one process has observed of the lease key. It is independent of lease.Lease, which is under
// test.
type leaseObservation struct {
	version      dcs.Version
	wasObserved  bool
	firstSeenAt  time.Duration // when this version, or the key's absence, was first observed
	epoch        uint64
	highestEpoch uint64 // of all records that it has seen
	newest       lease.Record
	newestSeenAt time.Duration
}

// missingRecordWait returns how long rule R4d must wait for a missing record: the ttl of the newest record, unless that was
// seen more than twice its ttl before it vanished. No holder serves under the ttl of an older record (R10).
func (s *leaseObservation) missingRecordWait() time.Duration {
	if ttl := time.Duration(s.newest.TTL); s.firstSeenAt-s.newestSeenAt <= 2*ttl {
		return ttl
	}
	return 0
}

func (s *leaseObservation) observe(snap dcs.Snapshot, parse func([]byte) (lease.Record, error), now time.Duration) {
	it, _ := snap.Item(lease.KeyLease)
	if s.wasObserved && it.Version == s.version {
		return
	}
	rec, err := parse(it.Value)
	if err != nil { // unreadable or absent
		s.wasObserved, s.version, s.firstSeenAt, s.epoch = true, it.Version, now, 0
		return
	}
	s.observeOwnWrite(it.Version, rec, now)
}

// observeOwnWrite is like observe for a write of this process, whose response contains the version.
func (s *leaseObservation) observeOwnWrite(version dcs.Version, rec lease.Record, now time.Duration) {
	s.wasObserved, s.version, s.firstSeenAt, s.epoch = true, version, now, rec.Epoch
	s.highestEpoch = max(s.highestEpoch, rec.Epoch)
	if rec.Stamp().Compare(s.newest.Stamp()) >= 0 {
		s.newest, s.newestSeenAt = rec, now
	}
}
