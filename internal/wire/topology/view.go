package topology

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// View combines the snapshots of all members. It is not safe for concurrent use.
//
// A snapshot arrives on a stream, which the caller names. Two streams may lead to the same member, for example through its
// address and through a DNS name.
type View struct {
	term Term // the newest that any member has reported
	// hasLeaderBeenPrimary reports whether the leader has itself claimed to be the primary in term.
	hasLeaderBeenPrimary bool

	latest   map[string]received // by stream
	arrivals uint64
}

// received is the last snapshot of a stream.
type received struct {
	Snapshot
	arrival uint64
	isLost  bool // the stream has ended since
}

// Routes says where clients go.
type Routes struct {
	Term Term
	// Primary is zero while no server is known to accept writes, and while a cutover is announced.
	Primary Member
	// Standbys is sorted by name.
	Standbys []Member
	// Cutover and Preparing report whether the leader announces a cutover, or its preparation. Only an open stream counts, because a
	// leader that has failed cannot withdraw its announcement.
	Cutover, Preparing bool
	// Candidate is the standby that will take over. It is zero unless a switchover is being prepared.
	Candidate Member
}

// NewView returns a view that ignores the claims of terms before known, which may be zero.
func NewView(known Term) *View { return &View{term: known, latest: map[string]received{}} }

// Receive records a snapshot.
func (v *View) Receive(stream string, s Snapshot) {
	v.arrivals++
	v.latest[stream] = received{Snapshot: s, arrival: v.arrivals}
	v.advanceTerm()
}

// Lose records that a stream has ended. Its last snapshot remains in effect until other members contradict it, because
// PostgreSQL keeps running while its agent restarts or is unreachable.
func (v *View) Lose(stream string) {
	if r, ok := v.latest[stream]; ok {
		r.isLost = true
		v.latest[stream] = r
		v.advanceTerm()
	}
}

// Forget discards the last snapshot of a stream.
func (v *View) Forget(stream string) {
	delete(v.latest, stream)
	v.advanceTerm()
}

func (v *View) advanceTerm() {
	live := slices.DeleteFunc(v.mostReliableFirst(), func(r received) bool { return r.isLost })
	isReported := slices.ContainsFunc(live, func(r received) bool { return r.Term.Equal(v.term) })
	for _, r := range live {
		// A cluster that was created again has terms that are unrelated to the known one. Without this case, the proxy would
		// wait forever for a leader of the old cluster.
		replacesCluster := !isReported && !v.term.Supersedes(r.Term) && !r.Term.IsZero()
		if r.Term.Supersedes(v.term) || replacesCluster {
			v.term = r.Term
			v.hasLeaderBeenPrimary = false
			isReported = true
		}
	}
	if leader, ok := v.leaderSnapshot(live); ok && leader.Self.Role == RolePrimary {
		v.hasLeaderBeenPrimary = true
	}
}

// mostReliableFirst returns the snapshots of open streams before those of lost ones, and otherwise the latest first.
func (v *View) mostReliableFirst() []received {
	return slices.SortedFunc(maps.Values(v.latest), func(a, b received) int {
		switch {
		case a.isLost == b.isLost:
			return cmp.Compare(b.arrival, a.arrival)
		case a.isLost:
			return 1
		}
		return -1
	})
}

// leaderSnapshot returns the first of the snapshots that the leader has made in the current term. Its claim from an earlier
// term is void even if no other member was the leader in between, because its server may have restarted as a standby.
func (v *View) leaderSnapshot(all []received) (received, bool) {
	i := slices.IndexFunc(all, func(r received) bool { return r.Self.Name == v.term.Leader && r.Term.Equal(v.term) })
	if i < 0 {
		return received{}, false
	}
	return all[i], true
}

// Newest returns the most reliable snapshot of the current term, and reports whether there is one.
func (v *View) Newest() (Snapshot, bool) {
	for _, r := range v.mostReliableFirst() {
		if r.Term.Equal(v.term) {
			return r.Snapshot, true
		}
	}
	return Snapshot{}, false
}

// Current returns the snapshots of the open streams.
func (v *View) Current() (snapshots []Snapshot) {
	for _, r := range v.mostReliableFirst() {
		if !r.isLost {
			snapshots = append(snapshots, r.Snapshot)
		}
	}
	return snapshots
}

// Routes returns where clients go according to the snapshots.
func (v *View) Routes() Routes {
	all := v.mostReliableFirst()
	primary := v.primary(all)
	leader, _ := v.leaderSnapshot(all)
	cutover := leader.Cutover != "" && !leader.isLost
	preparing := leader.Preparation != "" && !leader.isLost
	switch {
	case cutover:
		primary = Member{}
	case preparing && leader.Self.Role == RoleNone:
		// A leader whose agent is stopping gives up its role before the preparation. A session that was disconnected too early
		// must not wait for all the others.
		primary = leader.Self
	}
	routes := Routes{Term: v.term, Primary: primary, Standbys: v.standbys(all, primary.Name), Cutover: cutover, Preparing: preparing}
	if preparing {
		routes.Candidate = leader.other(leader.Candidate)
	}
	return routes
}

func (v *View) primary(all []received) Member {
	if own, ok := v.leaderSnapshot(all); ok {
		if own.Self.Role == RolePrimary {
			return own.Self
		}
		// The leader's stream may have stalled during the promotion. Otherwise the leader knows best: the other members
		// learn late that it is shutting down.
		mayHaveStalled := own.Self.Role == RolePromoting && !v.hasLeaderBeenPrimary
		if !own.isLost && !mayHaveStalled {
			return Member{}
		}
	}
	// A proxy that cannot reach the leader's REST API may still reach its server.
	for _, r := range all {
		if leader := r.other(v.term.Leader); leader.Role == RolePrimary && r.Term.Equal(v.term) {
			return leader
		}
	}
	return Member{}
}

// standbys returns the members that last described themselves as standbys. A member whose stream is lost counts only while
// the others confirm it, or while none of them can be asked.
func (v *View) standbys(all []received, primary string) (standbys []Member) {
	informant := slices.IndexFunc(all, func(r received) bool { return !r.isLost && r.Term.Equal(v.term) })
	seen := map[string]bool{primary: true}
	for _, r := range all {
		m := r.Self
		if seen[m.Name] {
			continue
		}
		seen[m.Name] = true
		if m.Role == RoleStandby && r.isLost && informant >= 0 {
			m = all[informant].other(m.Name)
		}
		if m.Role == RoleStandby {
			standbys = append(standbys, m)
		}
	}
	slices.SortFunc(standbys, func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
	return standbys
}
