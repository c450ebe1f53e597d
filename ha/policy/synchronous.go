package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Where replication is synchronous, the key `sync` says who may be promoted when its leader is gone: itself, or one of
// the standbys that it lists, which in quorum mode has to be no less far than so many of the others. It was read
// together with the lease record, and a take holds only while it is still the same (hazard B7).

// hasAll reports whether a member whose WAL ends there has every commit, because the last leader was stopped in order
// and said where its WAL ends. A Patroni member that has led since leaves the lease record as it was, but not the key
// `status`.
func hasAll(v View, at wal.LSN) bool {
	l := v.Lease
	return l.Present && !l.Held && l.Note.End.LSN != 0 && at >= l.Note.End.LSN && lagBehind(v, l.Note.End.LSN) == 0
}

// Inheritance is what a member that takes the lease has of the last leader's commits.
type Inheritance struct {
	// Complete reports whether it has all of its WAL: that leader was stopped in order and said where it ends.
	Complete bool
	// Kept reports whether synchronous replication has seen to it that no commit is missing that was acknowledged.
	Kept bool
	// Lacks is how many bytes of the WAL are known to be missing.
	Lacks int64
	// RolledBack names a member that has lost WAL: this node, or else the last primary. It is empty if neither has.
	RolledBack string
}

// Inherits says what this node has when it takes the lease now.
func Inherits(v View, c Config) Inheritance {
	end := v.Server.Branch.End.LSN
	i := Inheritance{Complete: hasAll(v, end), Lacks: max(lacking(v), lagBehind(v, end))}
	i.Kept = c.Dynamic.SynchronousMode != "" && v.Cluster.Sync.Leader != "" && !i.Complete &&
		whyAsync(v, c, v.Self.Name, end) == "" && whyFewVoters(v, c) == ""
	if RolledBack(v) {
		return Inheritance{Lacks: max(i.Lacks, lostBytes(v)), RolledBack: v.Self.Name}
	}
	last := flushedWAL(v).Primary
	if p, _ := peer(v, last); p.RolledBack || last == v.Lease.Holder && v.Lease.Note.RolledBack {
		i.RolledBack = last
	}
	return i
}

// whyAsync says why a member whose WAL ends at a position may lack commits that were acknowledged; empty: it has them,
// or nothing was promised.
func whyAsync(v View, c Config, name string, at wal.LSN) string {
	s := v.Cluster.Sync
	if c.Dynamic.SynchronousMode == "" || s.Leader == "" || strings.EqualFold(s.Leader, name) || s.Votes(name) ||
		hasAll(v, at) {
		return ""
	}
	return fmt.Sprintf(
		"it is not a synchronous standby of %s, so commits that were acknowledged may be missing",
		s.Leader)
}

// whyFewVoters says that too few of the others are known to have no more than this node; empty: enough, or none are
// needed.
//
// The leader by the key `sync` needs none when it held the lease last, because nobody has written since. The key alone
// is not enough: another may have led and been lost before it wrote its own, and its commits are with the others.
func whyFewVoters(v View, c Config) string {
	s, mine := v.Cluster.Sync, v.Server.Branch.End
	if c.Dynamic.SynchronousMode == "" || s.Leader == "" || hasAll(v, mine.LSN) ||
		strings.EqualFold(s.Leader, v.Self.Name) && v.Lease.Holder == v.Self.Name {
		return ""
	}
	have := 0
	for _, p := range v.Peers {
		no := p.End.LSN <= mine.LSN && p.End.Timeline <= mine.Timeline && endsThere(v, p) || strayed(v, p)
		if p.RolledBack {
			continue // It may have acknowledged commits beyond the position that it reports.
		}
		if p.Answered && p.End.LSN != 0 && no && (s.Votes(p.Name) || strings.EqualFold(s.Leader, p.Name)) {
			have++
		}
	}
	if have >= s.Quorum {
		return ""
	}
	return fmt.Sprintf("%d of the other synchronous standbys must answer and be no further than this node, and %d are: commits that were acknowledged may be missing",
		s.Quorum, have)
}

// voterless reports whether a member finds too few of the others to take the lease, as far as this node can tell: it is
// not waited for then. The last leader, which needs none of them, may be back.
func voterless(v View, c Config, p Peer) bool {
	s, have := v.Cluster.Sync, 0
	if c.Dynamic.SynchronousMode == "" || s.Leader == "" || hasAll(v, p.End.LSN) || strings.EqualFold(s.Leader, p.Name) {
		return false
	}
	for _, o := range append(slices.Clip(v.Peers), Peer{Name: v.Self.Name, Answered: true, End: v.Server.Branch.End}) {
		votes := s.Votes(o.Name) || strings.EqualFold(s.Leader, o.Name)
		if o.Name != p.Name && o.Answered && !o.RolledBack && votes && o.End.LSN <= p.End.LSN {
			have++
		}
	}
	return have < s.Quorum
}

// endsThere reports whether the WAL of a member certainly ends where it said: it had read all that it has, and looked
// when the last leader could not write any more. Until then a commit may have been acknowledged that it has and this
// node has not. That its server is down says nothing of when it was looked at: an agent that stood still for long may
// say where the WAL ended before. A leader that is silent has ended long before its lease may be taken (see
// docs/safety.md), whatever the rates of the clocks: 23/25 of the ttl allow for that. A member that is barred gets
// nothing from it (rule R15).
func endsThere(v View, p Peer) bool {
	quiet := v.Lease.SeenFor
	if v.Lease.Held {
		quiet -= quietAfter(v.Lease.TTL)
	}
	return !p.Reading && (p.Barred || p.Patroni || !v.Lease.Present || p.Age+p.EndAge <= quiet)
}

// strayed reports whether a member is a former leader that has more than this node only beyond where the cluster's line
// left its timeline: nobody acknowledged that.
func strayed(v View, p Peer) bool {
	b := v.Server.Branch
	return !p.Patroni && !slices.ContainsFunc(p.Promotions, func(made cluster.Promotion) bool {
		return made.Timeline > p.End.Timeline
	}) && slices.ContainsFunc(b.History.Switches, func(s wal.Switch) bool {
		return s.Timeline == p.End.Timeline && s.LSN < p.End.LSN
	})
}

// quietAfter is when a leader that has not renewed a lease of this ttl acknowledges nothing any more.
func quietAfter(ttl time.Duration) time.Duration { return ttl * 23 / 25 }
