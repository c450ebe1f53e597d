package simcluster

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/lease"
)

// leaseObservation is what one process has observed of the lease key. It is independent of lease.Lease, which is under
// test.
type leaseObservation struct {
	version      dcs.Version
	wasObserved  bool
	firstSeenAt  time.Duration // when this version, or the key's absence, was first observed
	epoch        uint64
	highestEpoch uint64 // of all records that it has seen
	ttls         []observedTTL
}

// observedTTL is a ttl that the record had, and when it was last observed.
type observedTTL struct{ ttl, lastSeenAt time.Duration }

// missingRecordWait returns how long rule R4d must wait for a missing record: the longest ttl under which a holder may
// still serve. It excludes a ttl that was last seen more than twice its length before the record vanished.
func (s *leaseObservation) missingRecordWait() (longest time.Duration) {
	for _, t := range s.ttls {
		if s.firstSeenAt-t.lastSeenAt <= 2*t.ttl {
			longest = max(longest, t.ttl)
		}
	}
	return longest
}

func (s *leaseObservation) observeTTL(ttl, now time.Duration) {
	s.ttls = slices.Clone(s.ttls) // steps in flight hold copies of s
	for i := range s.ttls {
		if s.ttls[i].ttl == ttl {
			s.ttls[i].lastSeenAt = now
			return
		}
	}
	s.ttls = append(s.ttls, observedTTL{ttl, now})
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
	s.observeTTL(time.Duration(rec.TTL), now)
}
