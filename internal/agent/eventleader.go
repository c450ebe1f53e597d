package agent

import (
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres/wal"
)

// seenLeader is a leader that was heard of.
type seenLeader struct {
	name     string
	epoch    uint64
	timeline wal.Timeline // of a Patroni member, which has no epochs
	version  uint64       // of the key that changes while it leads
	heard    time.Time
	by       string
	asked    time.Time // when it last asked for a promise; it need not have taken writes then
	read     time.Time // when the store last answered
	// missed is when it had last answered before a while without an answer, which ended at back.
	missed, back time.Time
}

// trackLeader keeps when the leader was last heard of.
func (r *recorder) trackLeader(m cycleInput) {
	name := m.Cluster.Leader.Name
	if name == "" || name == r.name {
		return
	}
	member, ok := m.Cluster.Member(name)
	now := seenLeader{name: name, version: member.Key.Version, by: "its member key",
		read: m.when(m.Now - m.Store.Silent)}
	at := now.read
	if m.record.Holder == name && m.record.State == lease.Held {
		now.epoch, now.version, now.by = m.record.Epoch, m.record.Counter, "the lease record"
		at = m.when(m.Now - m.Lease.SeenFor)
	}
	if now.epoch == 0 {
		now.timeline = member.Timeline
	}
	long := m.Dynamic.LoopWait + time.Second
	if last := r.leader.read; !last.IsZero() && now.read.Sub(last) > long {
		r.leader.missed, r.leader.back = r.leader.read, now.read
	}
	if l := r.leader; l.name != name || l.epoch != now.epoch || l.timeline != now.timeline {
		now.missed, now.back = l.missed, l.back
		r.leader = now // when it wrote that is not known
		return
	}
	if now.read.Sub(r.leader.back) < long { // it may have written long before it was read
		at = r.leader.missed
	}
	r.leader.read = now.read
	now.missed, now.back, now.asked = r.leader.missed, r.leader.back, r.leader.asked
	if ok && member.State == cluster.StateRunning && now.version != r.leader.version &&
		(now.epoch != 0 || member.Role == cluster.RolePrimary) { // a Patroni member may be back as a replica
		now.heard = at
		r.leader = now
	}
	if m.replayed.After(r.leader.heard) && m.Server.Streaming {
		r.leader.heard, r.leader.by = m.replayed.Round(time.Millisecond), commitHeard
	}
	if m.Failsafe.PromisedTo == name {
		r.leader.asked = m.when(m.promised)
	}
}

// commitHeard is how a leader was heard of whose commit was the last sign of it.
const commitHeard = "a commit that was replicated"

// last is what is known of the last leader.
func (r *recorder) last(m cycleInput) events.Last {
	l := events.Last{Member: r.leader.name, Epoch: r.leader.epoch, Timeline: r.leader.timeline, Heard: r.leader.heard,
		By: r.leader.by}
	if l.Member == "" {
		l.Member, l.Epoch = m.record.Holder, m.record.Epoch
	}
	if l.By != commitHeard && !l.Heard.IsZero() {
		l.Version = r.leader.version
	}
	l.Released = m.record.State == lease.Released && m.record.Holder == l.Member
	return l
}
