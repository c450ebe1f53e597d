package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres/wal"
)

// Candidate is another member, and whether it may be promoted.
type Candidate struct {
	Peer
	May bool // it may be promoted
	// Why is a sentence for people: why it may not, or not now, or why another one goes first. Empty: it is the one to
	// promote.
	Why string
	// Soon reports whether it may not yet, for a reason that can pass by itself: after another change of the leader it
	// is still on its way.
	Soon bool
}

// Promotable says who may be promoted, and why not the others. Whoever asks that asks here: elections, switchovers, a
// leader that cannot go on, the REST API, the command line.
//
// It judges all members but the one whose view it is: first those that may be promoted, best first, then the others by
// name. A request in the key failover counts as it stands in the view. Who asks from outside, like a command, has the
// leader's view, as far as it knows that.
func Promotable(v View, c Config) []Candidate {
	all := make([]Candidate, len(v.Peers))
	for i, p := range v.Peers {
		p.Connected = p.Connected && runsPrimary(v) // nobody else sends the rest of its WAL
		why, soon := whyNot(v, c, p)
		all[i] = Candidate{Peer: p, May: why == "", Why: why, Soon: soon}
	}
	slices.SortStableFunc(all, func(a, b Candidate) int {
		if !a.May || !b.May {
			return boolFirst(a.May, b.May)
		}
		return order(a.Peer, b.Peer)
	})
	for i := range all {
		switch p := &all[i]; {
		case !p.May:
		case runsPrimary(v) && !p.Connected:
			p.Why = "it does not stream from the leader"
		case i > 0:
			p.Why = ahead(all[0].Peer, p.Peer, "it")
		}
	}
	return all
}

// first is the best of all, who may be promoted if anybody may; nobody, when there is no other member.
func first(all []Candidate) Candidate {
	if len(all) == 0 {
		return Candidate{}
	}
	return all[0]
}

// named is the one of that name; nobody, when it is no member.
func named(all []Candidate, name string) Candidate {
	i := slices.IndexFunc(all, func(p Candidate) bool { return p.Name == name })
	if i < 0 {
		return Candidate{}
	}
	return all[i]
}

// runsPrimary reports whether this node's server runs as primary, so that whoever follows it is stopped for gets all of
// its WAL.
func runsPrimary(v View) bool {
	return v.Server.Process == ProcessRunning &&
		(v.Server.Role == RolePrimary || v.Server.Role == RoleUnknown && v.Server.StartedAs == RolePrimary)
}

// whyNot says why a member may not be promoted; empty: it may. soon says that this can pass by itself within seconds. A
// primary that runs is followed only by a replica that runs; where there is none, a server that is down will do, and is
// started first.
func whyNot(v View, c Config, p Peer) (why string, soon bool) {
	planned, says := runsPrimary(v), ""
	if p.Says != "" {
		says = ": " + p.Says
	}
	switch {
	case !p.Asked || !p.Answered:
		return "it does not answer" + says, false
	case p.Tags.NoFailover():
		return "it is tagged nofailover", false
	// among those with whom something is wrong the WAL decides as ever
	case p.Unfit && !(v.Self.Yields != "" && !v.Lease.Open && patient(v, c)):
		return "it says that it must not lead" + says, false
	case !p.Running && (planned || p.Patroni):
		return "its PostgreSQL does not answer", false
	case !p.InRecovery && planned:
		return "its PostgreSQL is not a replica", false
	case !p.Patroni && p.StoreAge > c.Dynamic.TTL:
		return fmt.Sprintf("it has not heard from the store for %v", round(p.StoreAge)), true
	case p.End.LSN == 0:
		return "its position is not known", true
	}
	mine, r := v.Server.Branch.End.Timeline, v.Cluster.Failover
	if v.Server.Role == RolePrimary && p.End.Timeline != 0 && mine != 0 && p.End.Timeline != mine {
		return fmt.Sprintf("it is on timeline %d, not on %d", p.End.Timeline, mine), true
	}
	if why := v.Failsafe.whyNoVote(p.Name, p.Voteless); why != "" {
		return why, false
	}
	if !planned && !p.Patroni {
		if why := leftLineOf(v, p.History, p.End, p.Promotions, ""); why != "" {
			return why, true
		}
	}
	asked := r.Err == nil && r.Candidate == p.Name && (r.Leader == "" || !planned) // by an operator who takes the loss
	// A switchover, or a failover that was asked for before the leader went, gives up no commits.
	accepted := asked && r.Leader == "" && (planned || overrules(v, c))
	if p.RolledBack && !accepted {
		return "it has lost WAL that it had flushed, and has not received it again", true
	}
	if why := whyAsync(v, c, p.Name, p.End.LSN); why != "" && !accepted {
		return why, false
	}
	if lack := lackingAt(v, p.End.LSN); lack > 0 && lacking(v) == 0 && !asked {
		// on whatever timeline: it waits, too
		return fmt.Sprintf("it lacks %d bytes of the last leader's WAL, which this node has", lack), false
	}
	if lag := lagBehind(v, p.End.LSN); lag > c.Dynamic.MaximumLagOnFailover && !asked {
		return fmt.Sprintf("it lags by %d bytes, more than maximum_lag_on_failover (%d)", lag,
			c.Dynamic.MaximumLagOnFailover), true
	}
	return "", false
}

// order is the one order of those who may be promoted: a total one, so that every node that knows the same comes to the
// same winner. More WAL first, a later timeline before an earlier one (all of them are on the cluster's line, which was
// checked before); then who runs; then the configured priority; then who has replayed more, because a promotion must
// replay the rest; then the name, so that there is always one. Among members that stream from the leader that is to be
// stopped, priority and replay come before the received WAL: the leader sends them the rest, and their positions were
// read while it was flowing.
func order(a, b Peer) int {
	far, wanted := b.End.Compare(a.End), cmp.Compare(b.Tags.FailoverPriority(), a.Tags.FailoverPriority())
	replayed := cmp.Compare(b.Replayed, a.Replayed)
	if a.Connected && b.Connected {
		far, wanted = cmp.Or(wanted, replayed), far
	}
	return cmp.Or(boolFirst(a.Connected, b.Connected), far, boolFirst(a.Running, b.Running), wanted,
		boolFirst(!a.InRecovery, !b.InRecovery), replayed, cmp.Compare(a.Name, b.Name))
}

func boolFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// ahead says in words why one member comes before another, who is called as given.
func ahead(a, b Peer, called string) string {
	samePriority := a.Tags.FailoverPriority() == b.Tags.FailoverPriority()
	switch {
	case a.Connected && !b.Connected:
		return fmt.Sprintf("%s streams from the leader, and %s does not", a.Name, called)
	case a.End == b.End && a.Running && !b.Running:
		return fmt.Sprintf("%s is as far (%v) and its PostgreSQL runs", a.Name, a.End)
	case (a.End == b.End || b.Connected) && samePriority && a.Replayed > b.Replayed:
		return fmt.Sprintf("%s has replayed more WAL (%v) than %s (%v)", a.Name, a.Replayed, called, b.Replayed)
	case a.End == b.End && samePriority && a.InRecovery == b.InRecovery:
		return fmt.Sprintf("%s is as far (%v), and the first by name", a.Name, a.End)
	}
	return fmt.Sprintf("%s is at %v with priority %d, %s at %v with priority %d",
		a.Name, a.End, a.Tags.FailoverPriority(), called, b.End, b.Tags.FailoverPriority())
}

// whyNobody lists why each other member is not promoted.
func whyNobody(all []Candidate) string {
	if len(all) == 0 {
		return "there is no other member"
	}
	why := make([]string, len(all))
	for i, p := range all {
		why[i] = p.Name + ": " + p.Why
	}
	return strings.Join(why, "; ")
}

// lagBehind is how far a position is behind the leader's last published one.
func lagBehind(v View, at wal.LSN) int64 {
	end := v.Cluster.Status.Optime
	if end <= at {
		return 0
	}
	return int64(end - at)
}

// whyNotSelf is whyNot for this node, which knows more of itself; empty: it may take the lease. asked says that it was
// named, by a request or by the last leader.
func whyNotSelf(v View, c Config, asked bool) string {
	s := v.Server
	switch {
	case v.Self.Unfit != "":
		return v.Self.Unfit
	case v.Self.Yields != "" && !asked && leftToOthers(v, c):
		return v.Self.Yields
	case v.Self.Tags.NoFailover() && !asked:
		return "it is tagged nofailover"
	case s.Data != DataReady:
		return "its data directory is empty or cannot be used"
	case s.Process == ProcessRunning && !s.Answers:
		return "its PostgreSQL does not answer"
	case s.Process != ProcessRunning && s.Process != ProcessNone:
		return "its PostgreSQL does not run under the guard"
	case s.Branch.End.LSN == 0:
		return "where its WAL ends is not known"
	}
	if why := v.Failsafe.whyNoVote(v.Self.Name, v.Failsafe.Voteless); why != "" {
		return why
	}
	if s.Restore.Here {
		return whyRestoredWaits(v)
	}
	if why := whyRolledBack(v); why != "" {
		if acceptsLoss(v) {
			return ""
		}
		return why
	}
	if why := leftLine(v); why != "" {
		return why
	}
	// Whom the last leader named, and that leader itself, have what it had: a Patroni member may have led since.
	if why := whyAsync(v, c, v.Self.Name, s.Branch.End.LSN); why != "" && !decided(v, c) {
		return why
	}
	if lag := lagBehind(v, s.Branch.End.LSN); lag > c.Dynamic.MaximumLagOnFailover && !asked {
		return fmt.Sprintf("it lags by %d bytes, more than maximum_lag_on_failover (%d)", lag,
			c.Dynamic.MaximumLagOnFailover)
	}
	return ""
}

// leftToOthers reports whether this node, with which something is wrong, leaves the lease to a member that is better
// off. Not for ever: what keeps that one from taking it may not be seen from here, and a primary on a disk that is
// nearly full is better than none. Without a lease record nobody can say how long that has been, and a replica's data
// is adopted by nobody: then it is left to nobody.
func leftToOthers(v View, c Config) bool {
	better := func(p Candidate) bool { return p.May && !p.Unfit }
	return v.Lease.Present && patient(v, c) && (!peersFresh(v) || slices.ContainsFunc(Promotable(v, c), better))
}

// patient reports whether there is still time for another member to take the lease.
func patient(v View, c Config) bool {
	return !v.Lease.Present || v.Lease.SeenFor <= 2*v.Lease.TTL+waitTarget(c)
}
