package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/rest"
)

// glance is the last overview, for all who ask until it is too old: many who look cost no more than one.
type glance struct {
	last rest.Overview
	err  error
	made bool
	at   time.Duration
	busy bool // another one is being made
}

const (
	glanceAge   = time.Second
	glanceLimit = 2 * time.Second // for the store
	glanceKept  = time.Minute     // what is remembered for those who look is kept so long when nobody does
)

// Overview says how the cluster is, and why: see NewOverview. It reads the store and asks the members, once a second at
// most, whoever asks. What it returns may be kept, but not changed.
func (n *Node) Overview(ctx context.Context) (rest.Overview, error) {
	return enter(n.host, func() (rest.Overview, error) {
		g := &n.glance
		if !g.busy && (!g.made || n.host.Now()-g.at >= glanceAge) {
			g.busy = true
			n.host.Go(func() {
				last, err := n.overview(context.WithoutCancel(ctx))
				heardBefore(last.Members, g.last)
				*g = glance{last: last, err: err, made: true, at: n.host.Now()}
			})
		}
		if !n.host.Await(ctx, forever, func() bool { return !g.busy }) {
			return rest.Overview{}, ctx.Err()
		}
		return g.last, g.err
	})
}

// forget lets go of the past that was kept for those who look, when nobody does any more.
func (n *Node) forget() {
	if g := &n.glance; g.made && !g.busy && n.host.Now()-g.at >= glanceKept {
		n.memories, g.made = memories{}, false
		g.last.Leaderships, g.last.Outages = nil, nil
	}
}

func (n *Node) overview(ctx context.Context) (o rest.Overview, err error) {
	limit := glanceLimit
	if n.store.Err != nil {
		limit /= 10 // nobody waits for what is known: who comes back is heard of by the loop
	}
	call, cancel := n.host.Within(ctx, limit)
	defer cancel()
	snap, err := n.store.Read(call)
	silent := err != nil
	if silent && !n.store.Seen {
		return o, fmt.Errorf("the store does not answer: %w", err)
	}
	if silent {
		snap = n.store.Snap
	}
	state := Decode(snap)
	answers := n.everybody(ctx, state)
	n.recall(ctx, state.Known(true), answers)
	// Beside the node, which has a lease to renew, and which a mistake here does not end.
	now, past, told := n.host.Date(), n.memories.Last, n.memories.copied()
	news := n.memories.News || past.outages == nil
	err = tried(n.host, func() error {
		return caught(func() error {
			if news {
				past = accountOf(told.all(), now)
			}
			s := &sight{Cluster: state, snap: snap, answers: answers, silent: silent}
			o = s.overview(n.cfg.Scope, past, now)
			past.outages = o.Outages // the same, explained: it is not kept twice
			o.By = n.cfg.Name
			s.presume(&o)
			return nil
		})
	})
	if err == nil {
		n.memories.tell(past)
	}
	return o, err
}

// heardBefore says of members that do not answer when they did last, as far as the last overview tells.
func heardBefore(members []rest.MemberOverview, last rest.Overview) {
	for i := range members {
		m := &members[i]
		at := slices.IndexFunc(last.Members, func(o rest.MemberOverview) bool { return o.Name == m.Name })
		if at < 0 || m.State != stateMute || !m.Heard.IsZero() {
			continue
		}
		if m.Heard = last.Members[at].Heard; last.Members[at].Answers {
			m.Heard = last.At
		}
	}
}

// everybody asks all members for their status, this one without the network.
func (n *Node) everybody(ctx context.Context, c cluster.Cluster) []rest.Answer {
	others := slices.DeleteFunc(slices.Clone(c.Known(c.Config.FailsafeMode)), func(m cluster.Member) bool {
		return m.Name == n.cfg.Name || m.APIURL == ""
	})
	own := rest.Answer{Member: n.cfg.Name, Status: n.report.Load().Seen(n.host.Date())}
	return append(n.peers.ask(ctx, others), own)
}
