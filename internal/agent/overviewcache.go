package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/rest"
)

// overviewCache is the last overview, for all who ask until it is too old: many who look cost no more than one.
type overviewCache struct {
	last rest.Overview
	err  error
	made bool
	at   time.Duration
	busy bool // another one is being made
}

const (
	overviewMaxAge      = time.Second
	overviewReadTimeout = 2 * time.Second // for the store
	overviewRetention   = time.Minute     // what is remembered for those who look is kept so long when nobody does
)

// Overview says how the cluster is, and why: see NewOverview. It reads the store and asks the members, once a second at
// most, whoever asks. What it returns may be kept, but not changed.
func (n *Node) Overview(ctx context.Context) (rest.Overview, error) {
	return enter(n.host, func() (rest.Overview, error) {
		g := &n.overviewCache
		if !g.busy && (!g.made || n.host.Now()-g.at >= overviewMaxAge) {
			g.busy = true
			n.host.Go(func() {
				last, err := n.overview(context.WithoutCancel(ctx))
				carryLastContact(last.Members, g.last)
				*g = overviewCache{last: last, err: err, made: true, at: n.host.Now()}
			})
		}
		if !n.host.Await(ctx, noTimeout, func() bool { return !g.busy }) {
			return rest.Overview{}, ctx.Err()
		}
		return g.last, g.err
	})
}

// expireOverview lets go of the past that was kept for those who look, when nobody does any more.
func (n *Node) expireOverview() {
	if g := &n.overviewCache; g.made && !g.busy && n.host.Now()-g.at >= overviewRetention {
		n.eventCache, g.made = eventCache{}, false
		g.last.Leaderships, g.last.Outages = nil, nil
	}
}

func (n *Node) overview(ctx context.Context) (o rest.Overview, err error) {
	limit := overviewReadTimeout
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
	answers := n.pollAll(ctx, state)
	n.fetchEvents(ctx, state.Known(true), answers)
	// Beside the node, which has a lease to renew, and which a mistake here does not end.
	now, past, told := n.host.Date(), n.eventCache.Last, n.eventCache.clone()
	news := n.eventCache.Changed || past.outages == nil
	err = callErr(n.host, func() error {
		return recoverPanic(func() error {
			if news {
				past = newIncidentReport(told.all(), now)
			}
			s := &clusterView{Cluster: state, snap: snap, answers: answers, dcsDown: silent}
			o = s.overview(n.cfg.Scope, past, now)
			past.outages = o.Outages // the same, explained: it is not kept twice
			o.By = n.cfg.Name
			s.correctForDCSOutage(&o)
			return nil
		})
	})
	if err == nil {
		n.eventCache.setReport(past)
	}
	return o, err
}

// carryLastContact says of members that do not answer when they did last, as far as the last overview tells.
func carryLastContact(members []rest.MemberOverview, last rest.Overview) {
	for i := range members {
		m := &members[i]
		at := slices.IndexFunc(last.Members, func(o rest.MemberOverview) bool { return o.Name == m.Name })
		if at < 0 || m.State != stateUnreachable || !m.Heard.IsZero() {
			continue
		}
		if m.Heard = last.Members[at].Heard; last.Members[at].Answers {
			m.Heard = last.At
		}
	}
}

// pollAll asks all members for their status, this one without the network.
func (n *Node) pollAll(ctx context.Context, c cluster.Cluster) []rest.Answer {
	others := slices.DeleteFunc(slices.Clone(c.Known(c.Config.FailsafeMode)), func(m cluster.Member) bool {
		return m.Name == n.cfg.Name || m.APIURL == ""
	})
	own := rest.Answer{Member: n.cfg.Name, Status: n.report.Load().Seen(n.host.Date())}
	return append(n.peers.ask(ctx, others), own)
}
