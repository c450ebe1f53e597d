package journal

import (
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres/wal"
)

// seenLeader is what this node has observed of a leader.
type seenLeader struct {
	name     string
	epoch    uint64
	timeline wal.Timeline // of a Patroni member, which has no epochs
	version  uint64       // of the key that the leader keeps updating
	heard    time.Time
	by       string
	asked    time.Time // its last grant request, which does not imply that it accepted writes
	read     time.Time // the last successful DCS read
	// missed and back are the last read before and the first read after the latest DCS outage.
	missed, back time.Time
}

// trackLeader updates the time of the leader's last sign of life.
func (r *recorder) trackLeader(m Cycle) {
	name := m.Cluster.Leader.Name
	if name == "" || name == r.name {
		return
	}
	member, ok := m.Cluster.Member(name)
	now := seenLeader{name: name, version: member.Key.Version, by: "its member key",
		read: m.when(m.Now - m.Store.SinceRead)}
	at := now.read
	if m.Record.Holder == name && m.Record.State == lease.Held {
		now.epoch, now.version, now.by = m.Record.Epoch, m.Record.Counter, "the lease record"
		at = m.when(m.Now - m.Lease.VersionAge)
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
		r.leader = now // The time of the write is unknown.
		return
	}
	if now.read.Sub(r.leader.back) < long { // The write may be much older than the read.
		at = r.leader.missed
	}
	r.leader.read = now.read
	now.missed, now.back, now.asked = r.leader.missed, r.leader.back, r.leader.asked
	if ok && member.State == cluster.StateRunning && now.version != r.leader.version &&
		(now.epoch != 0 || member.Role == cluster.RolePrimary) { // A Patroni member may have restarted as a replica.
		now.heard = at
		r.leader = now
	}
	if m.ReplayedAt.After(r.leader.heard) && m.Server.Streaming {
		r.leader.heard, r.leader.by = m.ReplayedAt.Round(time.Millisecond), commitHeard
	}
	if m.Failsafe.GrantedTo == name {
		r.leader.asked = m.when(m.GrantedAt)
	}
}

// commitHeard is the evidence recorded when a replicated commit was the leader's last sign of life.
const commitHeard = "a commit that was replicated"

// last returns what is known about the previous leader.
func (r *recorder) last(m Cycle) events.PreviousLeader {
	l := events.PreviousLeader{Member: r.leader.name, Epoch: r.leader.epoch, Timeline: r.leader.timeline, Heard: r.leader.heard,
		By: r.leader.by}
	if l.Member == "" {
		l.Member, l.Epoch = m.Record.Holder, m.Record.Epoch
	}
	if l.By != commitHeard && !l.Heard.IsZero() {
		l.Version = r.leader.version
	}
	l.Released = m.Record.State == lease.Released && m.Record.Holder == l.Member
	return l
}
