package simcluster

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/lease"
)

// seenRecord is what one process has observed of the lease key. It is independent of lease.Lease, which is under test.
type seenRecord struct {
	version dcs.Version
	read    bool
	since   time.Duration // when this version, or the key's absence, was first observed
	epoch   uint64
	ttls    []seenTTL
}

// seenTTL is a ttl that the record had, and when it was last observed.
type seenTTL struct{ ttl, last time.Duration }

// waitsFor returns how long rule R4d must wait for a missing record: the longest ttl under which a holder may still
// serve. It excludes a ttl that was last seen more than twice its length before the record vanished.
func (s *seenRecord) waitsFor() (longest time.Duration) {
	for _, t := range s.ttls {
		if s.since-t.last <= 2*t.ttl {
			longest = max(longest, t.ttl)
		}
	}
	return longest
}

func (s *seenRecord) sawTTL(ttl, now time.Duration) {
	s.ttls = slices.Clone(s.ttls) // steps in flight hold copies of s
	for i := range s.ttls {
		if s.ttls[i].ttl == ttl {
			s.ttls[i].last = now
			return
		}
	}
	s.ttls = append(s.ttls, seenTTL{ttl, now})
}

func (s *seenRecord) observe(snap dcs.Snapshot, parse func([]byte) (lease.Record, error), now time.Duration) {
	it, _ := snap.Item(lease.KeyLease)
	if s.read && it.Version == s.version {
		return
	}
	rec, err := parse(it.Value)
	if err != nil { // unreadable or absent
		s.read, s.version, s.since, s.epoch = true, it.Version, now, 0
		return
	}
	s.wrote(it.Version, rec, now)
}

// wrote is like observe for a write of this process, whose response contains the version.
func (s *seenRecord) wrote(version dcs.Version, rec lease.Record, now time.Duration) {
	s.read, s.version, s.since, s.epoch = true, version, now, rec.Epoch
	s.sawTTL(time.Duration(rec.TTL), now)
}
