package syncrep

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestEveryStateAndInterruption explores every state that is reachable from a cluster without synchronous standbys
// through observations, commits and standbys catching up, with a leader failure after any step. It checks that every
// eligible candidate has all acknowledged commits, and that the leader reaches its target from each state. States that
// differ only in member names count as one. The standbys that are active or excluded are arbitrary, which covers every
// assignment of sites and every change of synchronous_cross_site. Each walk also starts from an asynchronous cluster, and one
// with synchronous_mode on also from the states of quorum commit.
func TestEveryStateAndInterruption(t *testing.T) {
	names, modes := Names{"a", "b", "c", "d", "e"}, []Target{{}, {Strict: true}, {All: true}, {All: true, Strict: true}}
	most := 4
	if os.Getenv("PROVE") == "full" {
		most = 5 // takes two minutes
	}
	for i := range (most - 1) * len(modes) {
		members, mode := names[:2+i/len(modes)], modes[i%len(modes)]
		w := &walk{t: t, members: members, mode: mode, seen: map[string]bool{}}
		w.add(world{State: State{Votes: Votes{Leader: "a"}}}, "a", nil, "")
		w.add(world{}, "a", nil, "")
		for count := 1; mode.All && count < len(members)-1; count++ {
			standbys := members[1:]
			w.add(world{State: State{Acks{count, standbys}, Votes{"a", len(standbys) - count, standbys}}, old: standbys[:count]}, "a", nil, "")
		}
		for ; len(w.todo) > 0; w.todo = w.todo[1:] {
			v := w.todo[0]
			w.observe(v)
			w.commit(v)
			w.catchUp(v)
			w.elect(v)
			w.revoke(v)
		}
		t.Logf("%d members, all %v, strict %v: %d states, %d steps", len(members), mode.All, mode.Strict,
			len(w.seen), w.steps)
		require.Greater(t, len(w.seen), len(members))
	}
}

type walk struct {
	t       *testing.T
	members Names
	mode    Target // All and Strict
	seen    map[string]bool
	todo    []*visit
	steps   int
}

// world is a State together with the commits that each member has. Old commits are those acknowledged before the
// current Acks took effect.
type world struct {
	State
	old Names // members that have all old commits
	new Names // members that have all commits
	any bool  // whether there are new commits
}

// visit is a world with "a" as the leader, and the path that led to it.
type visit struct {
	world
	from *visit
	how  string
}

func (v *visit) String() string {
	if v == nil {
		return ""
	}
	return fmt.Sprintf("%v\n%s: %+v", v.from, v.how, v.world)
}

func (w *walk) add(s world, leader string, from *visit, how string) {
	s = w.renamed(s, leader)
	if k := fmt.Sprint(s); !w.seen[k] {
		w.seen[k] = true
		w.todo = append(w.todo, &visit{s, from, how})
	}
}

// renamed returns the canonical form of s, in which members are named by their state, starting with the leader.
func (w *walk) renamed(s world, leader string) world {
	kind := func(name string) (k int) {
		for i, is := range []bool{s.Acks.Members.Has(name), s.Votes.Voters.Has(name), s.old.Has(name), s.new.Has(name),
			s.Votes.Leader == name, name != leader} {
			if is {
				k |= 1 << i
			}
		}
		return k
	}
	order := slices.Clone(w.members)
	slices.SortStableFunc(order, func(a, b string) int { return cmp.Compare(kind(a), kind(b)) })
	rename := func(names Names) (out Names) {
		for _, n := range names {
			if i := slices.Index(order, n); i >= 0 {
				n = w.members[i]
			}
			out = append(out, n)
		}
		return NewNames(out...)
	}
	s.Acks.Members, s.Votes.Voters, s.old, s.new = rename(s.Acks.Members), rename(s.Votes.Voters), rename(s.old),
		rename(s.new)
	s.Votes.Leader = rename(Names{s.Votes.Leader})[0]
	return s
}

func subsets(of Names) (all []Names) {
	for bits := range 1 << len(of) {
		var s Names
		for i, n := range of {
			if bits>>i&1 == 1 {
				s = append(s, n)
			}
		}
		all = append(all, s)
	}
	return all
}

// observe takes the next step for every possible observation and target.
func (w *walk) observe(v *visit) {
	others := w.members[1:]
	for _, active := range subsets(others) {
		for count := 1; count <= len(others) && (count == 1 || !w.mode.All); count++ {
			wanted := Target{All: w.mode.All, Strict: w.mode.Strict, Leader: "a", Count: count, Active: active}
			w.converge(v, wanted)
			ready := active.intersect(v.old)
			if v.Votes.Leader != "" {
				ready = ready.intersect(v.Acks.Members)
			}
			for _, wanted.Ready = range subsets(ready) {
				for _, wanted.Excluded = range w.exclusions(active) {
					w.step(v, wanted)
				}
			}
		}
	}
}

// exclusions returns the values of Target.Excluded to try. It is read only in strict mode while no standby is active.
func (w *walk) exclusions(active Names) []Names {
	if !w.mode.Strict || len(active) > 0 {
		return []Names{nil}
	}
	return subsets(w.members[1:])
}

func (w *walk) step(v *visit, wanted Target) {
	w.steps++
	next := v.world
	next.State = v.apply(NextStep(v.State, wanted))
	mustWait := w.mode.Strict || len(wanted.Active) > 0
	if mustWait && v.Acks.Count > 0 && next.Acks.Count == 0 {
		w.t.Fatalf("commits wait for no standby: %+v%v", next, v)
	}
	if fmt.Sprint(next.Acks) != fmt.Sprint(v.Acks) {
		next = next.settled()
	}
	w.add(next, "a", v, fmt.Sprintf("%+v", wanted))
}

// settled marks all commits as old.
func (s world) settled() world {
	if s.any {
		s.old, s.new, s.any = s.new, nil, false
	}
	return s
}

// commit acknowledges a commit with the minimum number of standbys.
func (w *walk) commit(v *visit) {
	for _, by := range subsets(v.Acks.Members.intersect(w.members)) {
		if len(by) == v.Acks.Count {
			next := v.world
			next.any, next.new, next.old = true, by, v.old.with(by...)
			w.add(next, "a", v, fmt.Sprintf("%v acknowledge a commit", by))
		}
	}
}

// catchUp lets one standby receive more WAL.
func (w *walk) catchUp(v *visit) {
	for _, n := range w.members[1:] {
		next := v.world
		switch {
		case !v.old.Has(n):
			next.old = v.old.with(n)
		case v.any && !v.new.Has(n):
			next.new = v.new.with(n)
		default:
			continue
		}
		w.add(next, "a", v, n+" catches up")
	}
}

// elect fails the leader and promotes each eligible candidate, which must have every commit.
func (w *walk) elect(v *visit) {
	have, most := v.old, v.old
	if v.any {
		have, most = v.new, v.new
	}
	if len(v.Votes.Voters) == 0 {
		return
	}
	for _, electing := range subsets(v.Votes.Voters.with(v.Votes.Leader).without(Names{"a"})) {
		if len(electing) != v.Votes.Quorum+1 {
			continue
		}
		best := electing.intersect(most)
		if len(best) == 0 {
			w.t.Fatalf("%v can promote one of themselves, but only %v have every commit%v", electing, have, v)
		}
		for _, next := range best {
			// WAL that only the candidate and the former leader have becomes readable, so it counts as acknowledged.
			s := v.State
			s.Votes = s.Votes.AfterTakeover(next, "a")
			for count := 1; count < len(w.members) && (count == 1 || !w.mode.All); count++ {
				for _, excluded := range subsets(w.members.without(Names{next})) {
					promoted := s.AfterPromotion(next, count)
					promoted.Acks = promoted.Acks.Without(excluded)
					w.add(world{State: promoted, old: Names{"a"}.with(next)}, next, v, next+" is promoted")
				}
			}
		}
	}
}

// revoke disconnects enough voters from a leader that keeps running but cannot change the `sync` key. The leader must
// be unable to acknowledge commits, however it changes synchronous_standby_names next.
func (w *walk) revoke(v *visit) {
	if v.Votes.Leader != "a" || len(v.Votes.Voters) == 0 {
		return
	}
	acks := []Acks{v.Acks}
	for _, active := range subsets(w.members[1:]) {
		for _, ready := range subsets(active) {
			for count := 1; count <= len(w.members)-1; count++ {
				for _, excluded := range w.exclusions(active) {
					step := NextStep(v.State, Target{All: w.mode.All, Strict: w.mode.Strict, Leader: "a", Count: count,
						Active: active, Ready: ready, Excluded: excluded})
					if step.Kind == StepAcks {
						acks = append(acks, step.Acks)
					}
				}
			}
		}
	}
	for _, disconnected := range subsets(v.Votes.Voters) {
		for _, a := range acks {
			connected := a.Members.intersect(w.members).without(disconnected) // The placeholder never connects.
			if len(disconnected) == v.Votes.Quorum+1 && len(connected) >= a.Count {
				w.t.Fatalf("%v are disconnected, but %+v still acknowledges commits%v", disconnected, a, v)
			}
		}
	}
}

// converge checks that the leader reaches its target if the standbys catch up and nothing else happens.
func (w *walk) converge(v *visit, want Target) {
	s := v.State
	for range 20 {
		want.Ready = want.Active.intersect(s.Acks.Members)
		if s.Votes.Leader == "" {
			want.Ready = want.Active
		}
		step := NextStep(s, want)
		if step.Kind == StepNone {
			break
		}
		s = s.apply(step)
	}
	n := min(want.Count, len(want.Active))
	if want.All {
		n = len(want.Active)
	}
	if want.Strict && n == 0 {
		require.Equal(w.t, StepNone, NextStep(s, want).Kind)
		require.Positive(w.t, s.Acks.Count)
		return
	}
	end := State{Acks{n, want.Active}, Votes{want.Leader, len(want.Active) - n, want.Active}}
	if fmt.Sprint(s) != fmt.Sprint(end) {
		w.t.Fatalf("%+v: ends with %+v, want %+v%v", want, s, end, v)
	}
}
