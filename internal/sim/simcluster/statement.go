package simcluster

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// statement is a statement in flight: a busy backend that acknowledges its commit when it finishes. A fast or immediate
// shutdown terminates it. If its postmaster is killed, it continues as an orphan.
type statement struct {
	n          *Node
	parent     *guard // the guard of its postmaster
	generation int    // the generation of its postmaster
	epoch      uint64
	ends       time.Duration
	frozen     time.Duration
	ended      bool
	// unacknowledged indicates that its commit waits for standbys. When the postmaster dies, it exits without
	// responding to the client (see syncrep.c in PostgreSQL).
	unacknowledged bool
	// unmarked indicates that its server was started manually without standby.signal; see server.unmarked.
	unmarked bool
}

// Busy starts a statement that is acknowledged after d. It reports whether the server accepted it.
func (n *Node) Busy(d time.Duration) bool {
	if !n.Writable() {
		return false
	}
	s := &statement{n: n, parent: n.pg.parent, generation: n.pg.generation, epoch: n.pg.epoch, ends: n.w.now + d,
		unmarked: n.pg.unmarked}
	n.pg.busy = append(n.pg.busy, s)
	n.w.at(s.ends, s.finish)
	return true
}

func (s *statement) finish() {
	n := s.n
	switch {
	case s.ended:
		return
	case n.w.now < s.ends: // it was frozen meanwhile
		n.w.at(s.ends, s.finish)
		return
	}
	s.ended = true
	is := func(o *statement) bool { return o == s }
	n.pg.busy = slices.DeleteFunc(n.pg.busy, is)
	if s.unacknowledged {
		n.orphans = slices.DeleteFunc(n.orphans, is)
		n.disk.tip = n.disk.tip.append(100)
		n.w.history.walEnded(n, false)
		n.w.walAdvanced(n)
		n.w.logf(n, "postgres: a busy backend exits at %s without acknowledging", position(n.disk.tip))
		return
	}
	n.acknowledge(100, s.epoch)
	n.w.history.walEnded(n, false)
	n.orphans = slices.DeleteFunc(n.orphans, is)
	n.w.logf(n, "postgres: a busy backend acknowledges %s", position(n.disk.tip))
}

// freezeUntil suspends the backend until the given time.
func (s *statement) freezeUntil(until time.Duration) {
	s.ends += max(until-max(s.frozen, s.n.w.now), 0)
	s.frozen = max(s.frozen, until)
}

func endStatements(list []*statement) {
	for _, s := range list {
		s.ended = true
	}
}

// endOrphans kills the orphaned backends.
func (n *Node) endOrphans() {
	endStatements(n.orphans)
	n.orphans = nil
}

// orphansOf counts the orphaned backends of the postmaster that g supervises.
func (n *Node) orphansOf(g *guard) int {
	left := 0
	for _, s := range n.orphans {
		if s.generation == g.server {
			left++
		}
	}
	return left
}

// mayAcknowledge reports whether a write could be acknowledged right now, by a session of the server or by an orphaned
// backend.
func (n *Node) mayAcknowledge() bool {
	if n.Writable() {
		return true
	}
	for _, s := range n.orphans {
		if s.frozen <= n.w.now && !s.unacknowledged {
			return true
		}
	}
	return false
}

// serving returns the epoch of the processes that may acknowledge writes, and the guard that started them.
func (n *Node) serving() (uint64, *guard) {
	if n.pg.state == pgStopped && len(n.orphans) > 0 {
		return n.orphans[0].epoch, n.orphans[0].parent
	}
	return n.pg.epoch, n.pg.parent
}

// keepWriting simulates a continuous write load, with some slow statements.
func (n *Node) keepWriting(gen int) {
	w := n.w
	w.after(w.span(w.opt.Writes/4, w.opt.Writes, 2*w.opt.Writes), func() {
		if n.pg.generation != gen || n.pg.state != pgRunning {
			return
		}
		switch {
		case !n.Writable():
		case w.chance(busyShare):
			n.Busy(w.span(0, 0, longestStatement))
		default:
			n.Write(100)
		}
		n.keepWriting(gen)
	})
}

const (
	busyShare        = 0.2
	longestStatement = 2 * time.Second
)

// Write commits a transaction with the given amount of WAL. The server must be Writable.
func (n *Node) Write(bytes wal.LSN) { n.acknowledge(bytes, n.pg.epoch) }

// acknowledge commits a transaction in an epoch. It flushes the WAL, and responds to the client once the synchronous
// standbys, if any, have it.
func (n *Node) acknowledge(bytes wal.LSN, epoch uint64) {
	n.disk.tip = n.disk.tip.append(bytes)
	n.pg.waiting = append(n.pg.waiting, commit{n.disk.tip, epoch})
	if n.pg.acks.Count == 0 {
		n.acknowledgeAll()
	}
	n.w.walAdvanced(n)
	n.w.feed(n)
}
