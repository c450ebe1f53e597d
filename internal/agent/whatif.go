package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
)

// Forecast is what becomes of a cluster when members are lost; see WhatIf.
type Forecast struct {
	Lost   []string // who is lost, ascending
	Leader string   // who leads then; empty: nobody
	// Writes reports whether commits are acknowledged then, and Outage after about how long at most; 0: nobody who
	// writes notices anything.
	Writes bool
	Outage time.Duration
	// Loses reports whether commits that were acknowledged may be lost: those that had not reached Leader. Lacks is how
	// many bytes of WAL that is at this moment.
	Loses bool
	Lacks int64
	// Why says what keeps the cluster from taking writes; empty: nothing does. Remedies are what would change that,
	// each by itself.
	Why      string
	Remedies []string
}

// LostStore has WhatIf lose the store, unless a member has that name.
const LostStore = "store"

// WhatIf says what becomes of a cluster when members are lost at this moment, with all that runs on their machines.
// snap is what the store holds, and answers is what the members say of themselves: one that is missing there, or does
// not answer, counts as lost, too.
//
// There are no rules here. The policy and the lease are asked on behalf of each member that is left, with what that one
// would see, for one moment after the other until somebody leads. Requests of operators are left out. Of a Patroni
// member it is taken that it decides as we do; in truth it may be a little faster than one with as much WAL.
func WhatIf(snap dcs.Snapshot, answers []rest.Answer, lost ...string) (Forecast, error) {
	now := Decode(snap)
	for _, name := range lost {
		known := func(m cluster.Member) bool { return m.Name == name }
		if name != LostStore && !slices.ContainsFunc(now.Known(true), known) {
			return Forecast{}, fmt.Errorf("ha: %q is not a member of this cluster", name)
		}
	}
	f, _, _ := forecast(snap, answers, lost)
	return f, nil
}

// forecast makes a forecast, and returns what it is made from: the cluster at that time, and who leads then.
func forecast(snap dcs.Snapshot, answers []rest.Answer, lost []string) (f Forecast, w *simulation, next *simMember) {
	f.Lost = slices.Compact(slices.Sorted(slices.Values(lost)))
	w = newSimulationWithDCS(snap, answers, f.Lost)
	now := w.now
	next, after := w.run()
	if next == nil || !next.runs() {
		f.Why, f.Remedies = w.why(next), w.remedies(snap, answers)
		return f, w, nil
	}
	f.Leader = next.Member
	if changes := next.Member != now.Leader.Name; changes {
		f.Outage = (after + promotionTime).Round(100 * time.Millisecond)
		f.Loses, f.Lacks = w.loses(next)
	}
	wait := w.commits(next.Member)
	f.Outage, f.Why, f.Writes = max(f.Outage, wait.duration), wait.why, wait.why == ""
	if !f.Writes {
		f.Remedies = wait.remedies
	}
	return f, w, next
}

// promotionTime is what passes between the take of the lease and the first write, rounded up.
const promotionTime = 500 * time.Millisecond

// WhatIf says what would become of the cluster if members were lost now: see the function WhatIf. It reads the store
// and asks the members, which takes less than a second if they answer.
func (n *Node) WhatIf(ctx context.Context, lost ...string) (Forecast, error) {
	var answers []rest.Answer
	snap, err := enter(n.host, func() (dcs.Snapshot, error) {
		snap, err := n.store.Read(ctx)
		if err != nil {
			return snap, err
		}
		answers = n.pollAll(ctx, Decode(snap))
		return snap, nil
	})
	if err != nil {
		return Forecast{}, err
	}
	// Beside the node, which has a lease to renew: with many members this may take seconds.
	return WhatIf(snap, answers, lost...)
}

// View is what the node last decided on: for a program that asks the policy itself, as in policy.Promotable. It may be
// kept, but not changed.
func (n *Node) View() policy.View {
	all := n.report.all()
	if len(all) == 0 {
		return policy.View{}
	}
	v, _ := all[len(all)-1].View.(policy.View)
	return v
}
