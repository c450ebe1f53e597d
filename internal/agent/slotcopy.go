package agent

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// copies are the logical slots that only a restart brings to this replica: before PostgreSQL 17 their files are copied
// (reference section 5.14.3, step 6).
type copies struct {
	missing []string
	since   time.Duration // when some were first missing
	made    map[string]slotCopy
}

// slotCopy is when a slot may be copied once more.
type slotCopy struct{ next, pause time.Duration }

const (
	// slotCopyStagger is how long the replicas leave each other to restart: one after the other.
	slotCopyStagger      = 2 * time.Second
	slotCopyMinBackoff   = time.Minute // between the first two copies of one slot; it doubles
	slotCopyMaxBackoff   = 4 * time.Hour
	slotsCatchUpTimeout  = 5 * time.Second
	slotsCatchUpInterval = 200 * time.Millisecond // between two looks at whether they have followed
)

// found takes in which slots are missing.
func (s *slots) found(missing []string) {
	if len(missing) == 0 {
		s.since = 0
	} else if s.since == 0 {
		s.since = max(s.host.Now(), 1)
	}
	s.missing = missing
}

// toCopy are the missing slots that it is time for.
func (s *slots) toCopy() []string {
	if len(s.missing) == 0 {
		return nil
	}
	now, turn := s.host.Now(), time.Duration(0)
	for _, m := range s.store.Members {
		if m.Name < s.cfg.Name && m.Name != s.store.Leader.Name && s.copiesToo(m) {
			turn += slotCopyStagger
		}
	}
	if now-s.since < turn {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.missing), func(name string) bool { return now < s.made[name].next })
}

// copiesToo reports whether another replica gets logical slots by a restart as well: from PostgreSQL 17 on only one
// that streams from a replica does. Where the cluster has begun to follow another one all may have to get rid of some.
func (s *slots) copiesToo(m cluster.Member) bool {
	o := s.owner()
	if o.standby {
		return true
	}
	o.name, o.tags = m.Name, m.Tags
	return len(o.logical()) > 0 && (s.server.Version < 170000 || len(o.path()) > 1)
}

// Waits says which slots this replica is to be restarted for; empty: none.
func (s *slots) Waits() string { return strings.Join(s.toCopy(), ", ") }

// copy is called while a replica is stopped for a restart: whatever that is for, what is missing comes along.
func (s *slots) copy(ctx context.Context) {
	if len(s.missing) == 0 {
		return
	}
	var wishes postgres.SlotWishes // those by which they were missing: there is no server now to follow from
	var names []string
	if s.inLoop(ctx, func() error { wishes, names = s.lastDesired, s.toCopy(); return nil }) != nil || len(names) == 0 {
		return
	}
	err := s.withTimeout(ctx, slotsTimeout, func(ctx context.Context) error {
		return s.postgres.CopySlots(ctx, wishes, names)
	})
	if err != nil {
		s.log.Warn("logical slots could not be copied", "slots", names, "error", err)
	}
	s.post(func() {
		now := s.host.Now()
		if s.made == nil {
			s.made = map[string]slotCopy{}
		}
		for _, name := range names {
			c := s.made[name]
			if now > c.next+slotCopyMaxBackoff {
				c.pause = 0
			}
			c.pause = min(max(2*c.pause, slotCopyMinBackoff), slotCopyMaxBackoff)
			c.next = now + c.pause
			s.made[name] = c
		}
		s.missing, s.since, s.again = nil, 0, true
	})
}

// switchoverPending reports whether all members know that somebody else is to lead: a request in the store wakes them. From
// PostgreSQL 17 on nobody needs to hurry, nor could: the server keeps the slots in step by itself.
func (s *slots) switchoverPending() bool {
	request := s.store.Failover
	return s.server.Version < 170000 && request.Requested() && request.ScheduledAt.IsZero() &&
		s.host.Now()-s.store.RequestAt < 2*slotsCatchUpTimeout
}

// consumers are where the consumers of logical slots are now, as far as another leader can be expected to be there at
// once. Elsewhere it is enough that it has the slots: a consumer that does not know its place gets some changes again.
func (s *slots) consumers() map[string]wal.LSN {
	out, all := map[string]wal.LSN{}, s.status().Slots
	for _, name := range s.owner().logical() {
		switch at := all[name]; {
		case at != 0 && s.switchoverPending():
			out[name] = at
		case at != 0:
			out[name] = 1
		}
	}
	return out
}

// awaitCandidate waits, while writes still flow, until the target of a planned change has the logical slots, at the places that
// consumers says: so that none of them loses changes, or gets many again. It does not wait for long, nor for a Patroni
// member, which does not tell.
func (s *slots) awaitCandidate(ctx context.Context, to cluster.Member, consumers map[string]wal.LSN) {
	if len(consumers) == 0 || to.Pgregent == "" || to.APIURL == "" {
		return
	}
	began := s.host.Now()
	for {
		var late []string
		a := s.peers.ask(ctx, []cluster.Member{to})[0]
		for name, at := range consumers {
			if a.Err != nil || a.Status.Pgregent == nil || a.Status.Pgregent.Slots[name] < at {
				late = append(late, name)
			}
		}
		if len(late) == 0 || ctx.Err() != nil {
			return
		}
		if s.host.Now()-began >= slotsCatchUpTimeout {
			slices.Sort(late)
			s.log.Warn("logical slots are not up to date on the new leader: look at the problems that it shows",
				"leader", to.Name, "slots", late)
			return
		}
		s.sleep(ctx, slotsCatchUpInterval)
	}
}
