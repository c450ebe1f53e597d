package simcluster

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/lease"
)

// seenRecord is what one process knows of the key `lease`, kept apart from lease.Lease, which is what is tested.
type seenRecord struct {
	version dcs.Version
	read    bool
	since   time.Duration // when the first read of this very version, or of its absence, arrived
	epoch   uint64
	ttls    []seenTTL
}

// seenTTL is a ttl that the record had, and when that was read last.
type seenTTL struct{ ttl, last time.Duration }

// waitsFor is how long rule R4d waits for a record that is gone since then: for every ttl by which a holder may still
// serve. That excludes one that the record has not had for twice its length before.
func (s *seenRecord) waitsFor() (longest time.Duration) {
	for _, t := range s.ttls {
		if s.since-t.last <= 2*t.ttl {
			longest = max(longest, t.ttl)
		}
	}
	return longest
}

func (s *seenRecord) sawTTL(ttl, now time.Duration) {
	s.ttls = slices.Clone(s.ttls) // copies of a seenRecord go with what was sent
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
	if err != nil { // or it is absent
		s.read, s.version, s.since, s.epoch = true, it.Version, now, 0
		return
	}
	s.wrote(it.Version, rec, now)
}

// wrote is observe for what this process has written itself: the answer says which version it is.
func (s *seenRecord) wrote(version dcs.Version, rec lease.Record, now time.Duration) {
	s.read, s.version, s.since, s.epoch = true, version, now, rec.Epoch
	s.sawTTL(time.Duration(rec.TTL), now)
}
