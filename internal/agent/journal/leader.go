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
	name             string
	epoch            uint64
	timeline         wal.Timeline // of a Patroni member, which has no epochs
	version          uint64       // of the key that the leader keeps updating
	lastSeen         time.Time
	by               string
	lastGrantRequest time.Time // its last grant request, which does not imply that it accepted writes
	read             time.Time // the last successful DCS read
	// outageStart and outageEnd are the last read before and the first read after the latest DCS outage.
	outageStart, outageEnd time.Time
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
		r.leader.outageStart, r.leader.outageEnd = r.leader.read, now.read
	}
	if l := r.leader; l.name != name || l.epoch != now.epoch || l.timeline != now.timeline {
		now.outageStart, now.outageEnd = l.outageStart, l.outageEnd
		r.leader = now // The time of the write is unknown.
		return
	}
	if now.read.Sub(r.leader.outageEnd) < long { // The write may be much older than the read.
		at = r.leader.outageStart
	}
	r.leader.read = now.read
	now.outageStart, now.outageEnd, now.lastGrantRequest = r.leader.outageStart, r.leader.outageEnd, r.leader.lastGrantRequest
	if ok && member.State == cluster.StateRunning && now.version != r.leader.version &&
		(now.epoch != 0 || member.Role == cluster.RolePrimary) { // A Patroni member may have restarted as a replica.
		now.lastSeen = at
		r.leader = now
	}
	if m.ReplayedAt.After(r.leader.lastSeen) && m.Server.Streaming {
		r.leader.lastSeen, r.leader.by = m.ReplayedAt.Round(time.Millisecond), evidenceReplicatedCommit
	}
	if m.Failsafe.GrantedTo == name {
		r.leader.lastGrantRequest = m.when(m.GrantedAt)
	}
}

// evidenceReplicatedCommit is the evidence recorded when a replicated commit was the leader's last sign of life.
const evidenceReplicatedCommit = "a commit that was replicated"

// last returns what is known about the previous leader.
func (r *recorder) last(m Cycle) events.PreviousLeader {
	l := events.PreviousLeader{Member: r.leader.name, Epoch: r.leader.epoch, Timeline: r.leader.timeline, LastSeen: r.leader.lastSeen,
		By: r.leader.by}
	if l.Member == "" {
		l.Member, l.Epoch = m.Record.Holder, m.Record.Epoch
	}
	if l.By != evidenceReplicatedCommit && !l.LastSeen.IsZero() {
		l.Version = r.leader.version
	}
	l.Released = m.Record.State == lease.Released && m.Record.Holder == l.Member
	return l
}
