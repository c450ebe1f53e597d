package agent

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/internal/lease"
)

// store is the store, and what was read from it last.
type store struct {
	*common
	Store
	cluster.Cluster
	Snap      dcs.Snapshot // which Cluster was read from
	Sent      time.Duration
	Date      time.Time
	Seen      bool          // some read succeeded
	Err       error         // of the last read
	Refused   bool          // Err came at once
	Closed    bool          // by the program that runs this node: it never answers again
	Since     time.Duration // when it began to answer
	LeaseAt   time.Duration // when the lease record was last seen to have changed
	RequestAt time.Duration // when the present request in the key failover was seen first
	// PresentSince is since when each member has been there without a break.
	PresentSince map[string]time.Duration
	// OldStatus is the version of the key status when the present leader was seen first: another one wrote that.
	OldStatus uint64
	decode    func(dcs.Snapshot) cluster.Cluster
	Tracker   stateTracker // the newest content that this member has read

	// JustAcquired reports whether what the store holds is known from its answer to our take, which wrote lease and leader at
	// once (rule R7): the next turn need not read it.
	JustAcquired bool
	// renewed reports whether our renewal changed the lease record since the watch last told of a change; echo that
	// this is all the news since the last turn: what the store holds is known from its answer to the renewal.
	renewed, echo bool
	// cacheAllowed reports whether the last turn did nothing but renew the lease, and no key but its record has changed since:
	// the next one may see what the watches have shown. Shown reports whether it did.
	cacheAllowed, FromCache bool
}

// refusedWithin tells a read that was refused from one that got no answer: there the loop has no time for a write that
// gets none, too.
const refusedWithin = 100 * time.Millisecond

// read reads everything below the prefix, and says whether it did. A failed read leaves the last records in place and
// is remembered. fresh is how long ago the store may last have been heard of where it keeps what its watches show.
func (s *store) read(ctx context.Context, limit, fresh time.Duration) (snap dcs.Snapshot, sent time.Duration, ok bool) {
	s.FromCache = false
	if s.JustAcquired {
		// The others' news can wait for the turn after this one, which begins at once, too. Every client waits for this
		// one.
		s.JustAcquired = false
		s.post(func() {})
		return snap, 0, false
	}
	if s.echo && s.Err == nil {
		// Nothing is risked by that: what this turn writes is written at the versions known here, so a change that the
		// watch joined with our own refuses it; who takes the lease writes `leader`, too, which wakes this loop for a
		// read; and the deadline is the guard's.
		return snap, 0, false
	}
	if limit <= 0 {
		s.Err = context.DeadlineExceeded
		return snap, 0, false
	}
	if f, follows := s.Store.(dcs.Follower); follows && s.cacheAllowed && s.Seen && s.Err == nil {
		// Nothing is decided on that but to go on: see Node.turn. When the lease is not renewed in time, the store is
		// asked.
		if shown, age, up := f.Followed(); up && age < fresh && s.Tracker.planRepair(shown) == nil {
			s.FromCache = true
			return shown, s.host.Now() - age, true
		}
	}
	sent = s.host.Now()
	call, cancel := s.host.Within(ctx, limit)
	defer cancel()
	snap, err := s.readRepaired(call)
	if err != nil {
		if s.Err == nil && ctx.Err() == nil {
			s.log.Warn("the store does not answer", "error", err)
		}
		s.Err, s.Refused, s.Closed = err, s.host.Now()-sent < refusedWithin, errors.Is(err, dcs.ErrClosed)
		return snap, 0, false
	}
	if s.Err != nil {
		s.log.Info("the store answers again")
	}
	if s.Err != nil || !s.Seen {
		s.Since = sent
	}
	s.Err, s.Seen = nil, true
	return snap, sent, true
}

// errorText says why the last read failed, in one line; empty: it did not.
func (s *store) errorText() string {
	if s.Err == nil {
		return ""
	}
	return strings.ReplaceAll(s.Err.Error(), "\n", "; ")
}

// update takes over what the store holds. It says whether another leads, or another request was made, than before.
func (s *store) update(snap dcs.Snapshot, sent time.Duration) (other bool) {
	s.Sent, s.Date = sent, s.host.Date()
	before, _ := s.Snap.Item(lease.KeyLease)
	if now, _ := snap.Item(lease.KeyLease); now.Version != before.Version {
		s.LeaseAt = s.host.Now()
	}
	leader, request, last := s.Leader.Version, s.Failover.Version, s.Cluster
	s.Snap, s.Cluster = snap, s.decode(snap)
	if request != s.Failover.Version {
		s.RequestAt = s.host.Now()
	}
	were := s.PresentSince
	s.PresentSince = make(map[string]time.Duration, len(s.Members))
	for _, m := range s.Members {
		since, ok := were[m.Name]
		// The key of one that was lost stays for a while. It is back when it has written another.
		if old, _ := last.Member(m.Name); !ok || old.Session != m.Session {
			since = s.host.Now()
		}
		s.PresentSince[m.Name] = since
	}
	if leader != s.Leader.Version {
		s.OldStatus = s.Status.Version
	}
	return leader != s.Leader.Version || request != s.Failover.Version
}

// changed is told that one of the keys has changed that decide something, which wakes the loop. Positions (members,
// status) do not: every write would wake every node. record says that it was the lease record alone.
func (s *store) changed(record bool) {
	s.postExternal(func() {
		if record {
			s.echo, s.renewed = s.renewed, false
		} else {
			s.cacheAllowed = false
		}
	})
}

// allowCache says whether the next turn may see what the watches have shown.
func (s *store) allowCache(calm bool) { s.cacheAllowed = calm }

// awaitEcho reports whether the watch is to tell next of what this node wrote itself.
func (s *store) awaitEcho(renewed bool) { s.renewed = renewed }

// markAcquired says that this node has taken the lease, and knows what the store answered.
func (s *store) markAcquired() { s.JustAcquired = true }

// forceRead says that there is more news than what this node wrote itself.
func (s *store) forceRead() { s.echo = false }

// Decode reads the shared records out of what a store's Read returned.
func Decode(snap dcs.Snapshot) cluster.Cluster { return new(Decoder).Decode(snap) }

// Decoder is a cluster.Decoder of what a store's Read returned, one snapshot after the other.
type Decoder struct{ cluster.Decoder }

// Decode does what the function Decode does, faster where little has changed.
func (d *Decoder) Decode(snap dcs.Snapshot) cluster.Cluster { return d.Decoder.Decode(records(snap)) }

func records(snap dcs.Snapshot) []cluster.Item {
	items := make([]cluster.Item, len(snap.Items))
	for i, it := range snap.Items {
		items[i] = cluster.Item{Key: it.Key, Value: it.Value, Version: uint64(it.Version), Session: it.Session}
	}
	return items
}

func (s *store) readCluster(ctx context.Context) (cluster.Cluster, error) {
	snap, err := s.Read(ctx)
	if err != nil {
		return cluster.Cluster{}, err
	}
	return Decode(snap), nil
}

// initialize changes the key `initialize`, if it is as it was read.
func (s *store) initialize(op dcs.Op) dcs.Txn {
	return dcs.Txn{If: []dcs.Cond{{Key: cluster.KeyInitialize, Version: dcs.Version(s.Initialize.Version)}},
		Then: []dcs.Op{op}}
}

// clearFailover takes the request out of the store, and leaves why it was not carried out for whoever made it.
func (s *store) clearFailover(why string) dcs.Txn {
	return dcs.Txn{
		If:   []dcs.Cond{{Key: cluster.KeyFailover, Version: dcs.Version(s.Failover.Version)}},
		Then: []dcs.Op{dcs.Put(cluster.KeyFailover, cluster.EncodeFailover(cluster.Failover{Refused: why}))},
	}
}
