package simcluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	ha "github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/lease"
)

// Violation is one broken invariant.
type Violation struct {
	ID string // I1, I2, ... of the invariants list; G2, G4 for clusters with Patroni members
	At time.Duration
	// What is a sentence with the facts.
	What string
}

// String names the invariant, the time and the facts.
func (v Violation) String() string {
	return fmt.Sprintf("%s violated at %.3fs: %s", v.ID, v.At.Seconds(), v.What)
}

const maxViolations = 20

// truth is what the world knows and no node does.
type truth struct {
	performing *sentStep // the lease step that is being performed at the store right now

	// The line is the WAL that counts: that of the server that was opened for clients last.
	line        *record // its end as written
	opened      *record // its end when it was opened
	lineNode    *Node
	patroniLine bool // that was a Patroni member

	nonces  []string // nonces[e] took epoch e
	highest uint64   // the highest epoch that was ever in the record
	// an operator deleted or overwrote the record: epochs may repeat, identities are forgotten
	deleted  bool
	released map[uint64]string // epoch -> nonce: released with proof
	revoked  map[uint64]bool   // epochs that were replaced before their deadline (rule R15)

	promised *record // the last commit that synchronous standbys have

	openedEpoch  uint64 // the highest epoch in which a server was opened for clients
	acknowledged uint64 // the highest epoch of which a write was acknowledged
}

// sentStep goes with a step of the lease protocol on its way to the store.
type sentStep struct {
	n      *Node
	sent   time.Duration // when the first request of the sequence was sent, on the sender's clock
	record lease.Record
	closed bool          // the sender's guard had no open epoch
	clock  time.Duration // the sender's, when it was sent at at
	at     time.Duration
	obs    seenRecord // what its process knew of the record
}

func (w *World) violate(id, format string, args ...any) {
	v := Violation{ID: id, At: w.now, What: fmt.Sprintf(format, args...)}
	for _, old := range w.violations {
		if old.ID == v.ID && old.What == v.What {
			return
		}
	}
	w.violations = append(w.violations, v)
	if w.opt.Out != nil {
		w.opt.Out("!! " + v.String())
	}
}

// Violations are the broken invariants so far.
func (w *World) Violations() []Violation { return w.violations }

// check runs after every event.
func (w *World) check() {
	var first *Node
	for _, n := range w.nodes {
		if n.pg.state == pgStopped && len(n.orphans) == 0 {
			continue
		}
		n.noteHelpless()
		if !n.mayAcknowledge() || n.excused() || n.isRevoked() {
			continue
		}
		if first != nil {
			w.twoWriters(first, n)
		}
		first = n
		if !n.isPatroni && !n.endless() {
			w.checkBelief(n)
			w.checkBesidePatroni(n)
		}
	}
}

// twoWriters is I1. Beside Patroni members it holds between pgregent members.
func (w *World) twoWriters(a, b *Node) {
	if a.isPatroni || b.isPatroni || a.endless() || b.endless() {
		return
	}
	ea, _ := a.serving()
	eb, _ := b.serving()
	w.violate("I1", "%s (epoch %d) and %s (epoch %d) can both acknowledge writes", a.host, ea, b.host, eb)
}

// acknowledged is told when a write of an epoch is acknowledged. That is I1 over time: none after one of a later epoch.
func (w *World) acknowledged(n *Node, epoch uint64) {
	t := &w.truth
	if n.isPatroni || n.endless() || t.deleted || n.excused() {
		return
	}
	if epoch < t.acknowledged {
		w.violate("I1", "%s acknowledges a write of epoch %d after one of epoch %d was acknowledged", n.host, epoch,
			t.acknowledged)
	}
	t.acknowledged = max(t.acknowledged, epoch)
}

// noteHelpless keeps until when nobody was able to end what serves at n.
func (n *Node) noteHelpless() {
	h := n.helpless()
	if h || n.wasHelpless {
		n.helplessUntil = n.w.now
	}
	n.wasHelpless = h
}

// excused is the exception that docs/safety.md names: while agent and guard are both dead or stand still, and the
// postmaster is dead or stands still too, nobody can end what it left: statements in flight, and, as long as a
// postmaster that stands still keeps them, its sessions. Whoever is able to act again first has F for it. The other
// exception is a server that is started by hand after a crash between its start as primary and the writing of
// standby.signal, with what its postmaster leaves.
func (n *Node) excused() bool {
	left := slices.ContainsFunc(n.orphans, func(s *statement) bool { return s.unmarked })
	return n.pg.unmarked || left || n.wasHelpless || n.helplessUntil > 0 && n.w.now-n.helplessUntil <= lease.FenceBound
}

// endless reports whether the node's guard holds no deadline because the cluster was paused when it last renewed: until
// it hears of the end of the pause, one writer is the operator's promise (hazard A20).
func (n *Node) endless() bool { return n.guard != nil && n.guard.open() && n.guard.endless() }

// checkBelief is I2, and the second half of I13: a writer has an open epoch that was renewed by a write that counted.
func (w *World) checkBelief(n *Node) {
	epoch, g := n.serving()
	if n.believed.epoch != epoch || n.clock() > n.believed.until+n.bound() {
		w.violate("I2", "%s can acknowledge writes in epoch %d at %v on its clock, no counted renewal reaches further than %v",
			n.host, epoch, n.clock()-n.base, n.believed.until-n.base)
	}
	if g == nil {
		return
	}
	if !g.dead && !g.open() && g.epoch() == epoch {
		w.violate("I2", "%s can acknowledge writes in epoch %d, which its guard has closed", n.host, epoch)
	}
	if nonce, ok := w.truth.released[epoch]; ok && nonce == g.nonce {
		w.violate("I13", "%s can acknowledge writes in epoch %d, which was released", n.host, epoch)
	}
}

// bound is F on the node's clock.
func (n *Node) bound() time.Duration {
	return time.Duration(float64(lease.FenceBound)*n.rate) + time.Microsecond
}

// checkBesidePatroni is G2: with an honest store no pgregent writes while a Patroni member rightly holds `leader`.
func (w *World) checkBesidePatroni(n *Node) {
	if w.opt.Dishonest {
		return
	}
	it := w.store.item(lease.KeyLeader)
	if se := w.store.sessions[it.Session]; se != nil && se.patroni && se.host != n && !n.beyondRules(se.host) {
		w.violate("G2", "%s accepts writes while the Patroni member %s rightly holds leader", n.host, se.host.host)
	}
}

// beyondRules: a Patroni member forgets with its process that it accepted a leader without the store, and a holder
// cannot learn that a listed member runs Patroni now. One that started since shortly before the holder last wrote may
// take `leader` while promises keep the holder, and so may one whose request for the key was under way for long; no
// rule on our side can prevent that.
func (n *Node) beyondRules(other *Node) bool {
	return n.believed.promised && (n.w.opt.Net.Late > 0 || other.patroniAt > n.believed.renewed-20*time.Second)
}

// belief is what counted renewals allow a node, worked out beside lease.Lease.
type belief struct {
	epoch uint64
	until time.Duration // on the node's clock
	// renewed is when a renewal was last confirmed; promised says that promises have lengthened the deadline since.
	renewed  time.Duration
	sent     time.Duration // when the sequence began that it ended, on the node's clock
	promised bool
}

// sending notes a transaction that writes the lease record before it is sent; nil: it does not. What a write is good
// for counts from before the session was kept alive for it.
func (w *World) sending(a *agent, txn dcs.Txn) *sentStep {
	for _, op := range txn.Then {
		if op.Key == lease.KeyLease && !op.Delete {
			r, _ := w.record(op.Value)
			return &sentStep{n: a.n, sent: a.store.kept, clock: a.n.clock(), at: w.now, record: r, obs: a.store.seen,
				closed: a.n.guard == nil || !a.n.guard.open()}
		}
	}
	return nil
}

// checkStore judges a change of the store.
func (w *World) checkStore(by *Node, before []dcs.Item) {
	old := dcs.Snapshot{Items: before}
	was, _ := old.Item(lease.KeyLease)
	is := w.store.item(lease.KeyLease)
	if was.Version != is.Version && is.Version != dcs.Absent {
		w.checkRecord(old, was, is)
	}
	key, _ := old.Item(lease.KeyLeader)
	if key.Version != w.store.item(lease.KeyLeader).Version && by != nil && !by.isPatroni {
		if se := w.store.sessions[key.Session]; se != nil && se.patroni && se.host != by {
			w.violate("G4", "%s removed the leader key of %s, whose session lives", by.host, se.host.host)
		}
	}
}

// checkRecord is I3, I4 and the first half of I13.
func (w *World) checkRecord(before dcs.Snapshot, was, is dcs.Item) {
	t := &w.truth
	rec, err := w.record(is.Value)
	if err != nil {
		return // an operator's garbage
	}
	old, oldErr := w.record(was.Value)
	known := was.Version != dcs.Absent && oldErr == nil
	if known && rec.Epoch < old.Epoch && !t.deleted { // else the store was restored from a backup
		w.violate("I4", "the epoch went back from %d to %d", old.Epoch, rec.Epoch)
	}
	s := t.performing
	if s == nil {
		return // an operator
	}
	if (!known || rec.Epoch != old.Epoch) && rec.State == lease.Held {
		w.checkTake(s, before, old, known, rec)
	}
	if rec.State == lease.Released && (!known || old.State == lease.Held) {
		t.released[rec.Epoch] = rec.Nonce
		w.checkPatroniTarget(s.n, rec)
		for _, n := range w.nodes {
			epoch, g := n.serving()
			shutDown := n.pg.state == pgStopping && n.disk.clean // what is left acknowledges nothing
			if (n.pg.state == pgStopped || n.pg.asPrimary) && !shutDown && epoch == rec.Epoch && g != nil &&
				g.nonce == rec.Nonce {
				w.violate("I13", "epoch %d is released while PostgreSQL of %s still runs in it", rec.Epoch, n.host)
			}
		}
	}
}

// checkPatroniTarget is I15 for a target that cannot read the release: a Patroni member takes the key leader as soon as
// that is gone, so it must have all of the WAL before. Except when the leader ends, because somebody has to lead then,
// and when the target ran pgregent a moment ago, because the leader may not know yet.
func (w *World) checkPatroniTarget(by *Node, rec lease.Record) {
	note, _ := cluster.ParseNote(rec.Note)
	to := w.nodeOf(note.Target)
	if to == nil || !to.isPatroni || w.now-to.patroniAt < time.Minute || by.agent == nil || by.agent.stop ||
		to.disk.tip == nil || to.disk.tip.lsn >= note.End.LSN {
		return
	}
	w.violate("I15", "%s releases the lease for %s, a Patroni member at %s, although its own WAL ends at %v", by.host,
		to.host, position(to.disk.tip), note.End)
}

// checkTake is I3: released with proof, or unchanged for its ttl on the taker's clock, or the taker's own closed epoch,
// or of a holder that acknowledges nothing any more.
func (w *World) checkTake(s *sentStep, before dcs.Snapshot, old lease.Record, known bool, rec lease.Record) {
	was, _ := before.Item(lease.KeyLease)
	t := &w.truth
	if !known && t.highest > 0 {
		t.deleted = true
	}
	for int(rec.Epoch) >= len(t.nonces) {
		t.nonces = append(t.nonces, "")
	}
	if had := t.nonces[rec.Epoch]; had != "" && had != rec.Nonce && !t.deleted {
		w.violate("I4", "epoch %d was taken by %s and by %s", rec.Epoch, had, rec.Nonce)
	}
	t.nonces[rec.Epoch] = rec.Nonce
	delete(t.released, rec.Epoch)
	if known {
		w.checkHandover(s.n, before, old)
	}
	now := s.clock + w.now - s.at // its machine may have been started anew since
	waited := s.obs.read && s.obs.version == was.Version && now-s.obs.since >= time.Duration(old.TTL)
	switch {
	case known && old.State == lease.Released:
	case known && old.Nonce == rec.Nonce && s.closed:
	case known && w.nodeOf(old.Holder) != nil && w.nodeOf(old.Holder).cannotAcknowledge(old.Stamp()):
		t.revoked[old.Epoch] = true
	case known && waited:
	case known:
		w.violate("I3", "%s took epoch %d from %s without a release and before its ttl had passed", s.n.host, rec.Epoch,
			old.Holder)
	case t.highest == 0 || w.newCluster(s.n, before):
	case s.obs.read && s.obs.version == was.Version && now-s.obs.since >= s.obs.waitsFor():
	default:
		w.violate("I3", "%s took an absent or unreadable record without waiting", s.n.host)
	}
	t.highest = max(t.highest, rec.Epoch)
	for _, n := range w.nodes {
		if n != s.n && n.mayAcknowledge() && !n.isPatroni && !n.endless() && !n.excused() && !n.isRevoked() {
			w.violate("I3", "%s took epoch %d while %s can acknowledge writes", s.n.host, rec.Epoch, n.host)
		}
	}
}

// checkHandover is I15: after an orderly shutdown that said where the WAL ends, nobody takes with less while the last
// leader is there to go on, unless an operator asks for a failover, or has said that the last leader is not to lead. A
// release from a backup of the store is not the last one.
func (w *World) checkHandover(n *Node, before dcs.Snapshot, old lease.Record) {
	note, _ := cluster.ParseNote(old.Note)
	end := note.End
	if old.State != lease.Released || old.Epoch < w.truth.highest || end.LSN == 0 || old.Holder == n.name ||
		n.disk.tip == nil || n.disk.tip.lsn >= end.LSN {
		return
	}
	if n.rolledBackAt != 0 && w.now-n.rolledBackAt < time.Second {
		return // It decided before the rollback. It must release the lease again, which checkPromise verifies.
	}
	if last := w.nodeOf(old.Holder); last.rolledBackAt != 0 && last.disk.tip != nil && last.disk.tip.lsn < end.LSN {
		return // The last leader was rolled back and cannot go on either.
	}
	c := ha.Decode(before)
	last, there := c.Member(old.Holder)
	if a := w.nodeOf(old.Holder).agent; w.opt.Follows && (a == nil || last.Session != a.store.session) {
		return // its key may outlive it for long, and nobody has heard of what was started since
	}
	if f := c.Failover; !there || last.Role == cluster.RoleUninitialized || f.Candidate == n.name && f.Leader == "" ||
		w.nodeOf(old.Holder).tags.NoFailover() {
		return
	}
	w.violate("I15", "%s takes over at %s although the WAL of %s, who is there, ends at %v", n.host,
		position(n.disk.tip), old.Holder, end)
}

// newCluster reports whether the cluster is new in the sense of rule R4d: nobody claims to have initialised it but n
// itself.
func (w *World) newCluster(n *Node, before dcs.Snapshot) bool {
	it, _ := before.Item(cluster.KeyInitialize)
	se := w.store.sessions[it.Session]
	return it.Version == dcs.Absent || se != nil && se.host == n
}

// confirmed notes that a lease write was acknowledged to its sender: from then on it may be believed.
func (w *World) confirmed(s *sentStep) {
	if s.record.State != lease.Held {
		return
	}
	until := s.sent + lease.Validity(time.Duration(s.record.TTL))
	if s.n.believed.epoch != s.record.Epoch {
		s.n.believed = belief{epoch: s.record.Epoch}
	}
	s.n.believed.until = max(s.n.believed.until, until)
	s.n.believed.renewed, s.n.believed.sent, s.n.believed.promised = w.now, s.sent, false
}
