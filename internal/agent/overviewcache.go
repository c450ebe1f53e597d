package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/internal/sched"
)

// overviewCache holds the last overview, so that many clients cost no more than one.
type overviewCache struct {
	last api.Overview
	err  error
	made bool
	at   time.Duration
	busy bool // a refresh is in progress
}

const (
	overviewMaxAge      = time.Second
	overviewReadTimeout = 2 * time.Second // for reading the DCS
	overviewRetention   = time.Minute     // cached events are dropped after this long without a request
)

// Overview describes the state of the cluster; see NewOverview. It reads the DCS and polls the members at most once per
// second, however many callers there are. The result may be retained but must not be modified.
func (n *Node) Overview(ctx context.Context) (api.Overview, error) {
	return sched.Do(n.host, func() (api.Overview, error) {
		g := &n.overviewCache
		if !g.busy && (!g.made || n.host.Now()-g.at >= overviewMaxAge) {
			g.busy = true
			n.host.Go(func() {
				last, err := n.overview(context.WithoutCancel(ctx))
				carryLastContact(last.Members, g.last)
				*g = overviewCache{last: last, err: err, made: true, at: n.host.Now()}
			})
		}
		if !n.host.Await(ctx, sched.NoTimeout, func() bool { return !g.busy }) {
			return api.Overview{}, ctx.Err()
		}
		return g.last, g.err
	})
}

// expireOverview frees the cached events when no overview has been requested for overviewRetention.
func (n *Node) expireOverview() {
	if g := &n.overviewCache; g.made && !g.busy && n.host.Now()-g.at >= overviewRetention {
		n.eventCache, g.made = eventCache{}, false
		g.last.Leaderships, g.last.Outages = nil, nil
	}
}

func (n *Node) overview(ctx context.Context) (o api.Overview, err error) {
	limit := overviewReadTimeout
	if n.store.Err != nil {
		limit /= 10 // Do not wait for a DCS that is known to be down. The loop notices its recovery.
	}
	call, cancel := n.host.Within(ctx, limit)
	defer cancel()
	snap, err := n.store.Read(call)
	silent := err != nil
	if silent && !n.store.Seen {
		return o, fmt.Errorf("cannot read the DCS: %w", err)
	}
	if silent {
		snap = n.store.Snap
	}
	state := Decode(snap)
	answers := n.pollAll(ctx, state)
	n.fetchEvents(ctx, state.Known(true), answers)
	// Compute without the host's lock and recover from panics, so that neither delay nor a bug affects the lease.
	now, past, cached := n.host.Date(), n.eventCache.Last, n.eventCache.clone()
	news := n.eventCache.Changed || past.outages == nil
	err = sched.CallErr(n.host, func() error {
		return sched.RecoverPanic(func() error {
			if news {
				past = newIncidentReport(cached.all(), now)
			}
			s := &clusterView{Cluster: state, snap: snap, answers: answers, dcsDown: silent}
			o = s.overview(n.cfg.Scope, past, now)
			past.outages = o.Outages // Keep only the annotated copy.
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

// carryLastContact fills in the last contact with unreachable members from the previous overview.
func carryLastContact(members []api.MemberOverview, last api.Overview) {
	for i := range members {
		m := &members[i]
		at := slices.IndexFunc(last.Members, func(o api.MemberOverview) bool { return o.Name == m.Name })
		if at < 0 || m.State != stateUnreachable || !m.LastContact.IsZero() {
			continue
		}
		if m.LastContact = last.Members[at].LastContact; last.Members[at].Reachable {
			m.LastContact = last.At
		}
	}
}

// pollAll fetches the status of all members. The local status is read directly.
func (n *Node) pollAll(ctx context.Context, c cluster.Cluster) []api.PollResult {
	others := slices.DeleteFunc(slices.Clone(c.Known(c.Config.FailsafeMode)), func(m cluster.Member) bool {
		return m.Name == n.cfg.Name || m.APIURL == ""
	})
	own := api.PollResult{Member: n.cfg.Name, Status: n.report.Load().PeerStatus(n.host.Date())}
	return append(n.peers.ask(ctx, others), own)
}
