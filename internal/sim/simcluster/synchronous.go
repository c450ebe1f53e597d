package simcluster

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/syncrep"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// syncNames is synchronous_standby_names.
type syncNames struct {
	acks syncrep.Acks
	text string
}

// commit is a commit that is waiting for synchronous standbys.
type commit struct {
	record *record
	epoch  uint64
}

// SetSyncStandbys sets synchronous_standby_names. The change takes effect for all sessions at once, at some time during
// the call.
func (c *controller) SetSyncStandbys(ctx context.Context, names string) (wal.LSN, error) {
	c.a.checkYields("Controller.SetSyncStandbys")
	n := c.n
	acks, err := syncrep.ParseAcks(names)
	if err != nil || n.disk.data == 0 {
		return 0, postgres.ErrDataDir
	}
	n.disk.syncNames = syncNames{acks, names}
	n.namesBeforeRollback = nil
	gen := n.pg.generation
	if err := c.span(ctx, time.Millisecond, 5*time.Millisecond, 50*time.Millisecond); err != nil {
		return 0, err
	}
	if n.pg.state != pgRunning || n.pg.generation != gen {
		return 0, nil
	}
	n.pg.syncNames = syncNames{acks, names}
	n.release()
	if !n.pg.primary {
		return 0, nil
	}
	if err := c.span(ctx, time.Millisecond, 5*time.Millisecond, 50*time.Millisecond); err != nil {
		return 0, err
	}
	if !n.pg.primary || n.pg.generation != gen {
		return 0, postgres.ErrNotRunning
	}
	n.disk.tip = n.disk.tip.append(8)
	n.w.walAdvanced(n)
	n.w.feed(n)
	return n.disk.tip.lsn, nil
}

// release acknowledges the commits that enough standbys have received.
func (n *Node) release() {
	if !n.pg.primary || n.pg.frozen > n.w.now {
		return
	}
	for len(n.pg.waiting) > 0 {
		c, have := n.pg.waiting[0], 0
		for _, o := range n.w.nodes {
			if o.pg.streaming && o.pg.source == n && o.disk.tip.contains(c.record) && n.pg.acks.Members.Has(o.name) {
				have++
			}
		}
		if have < n.pg.acks.Count {
			return
		}
		n.acknowledgeNext()
	}
}

func (n *Node) acknowledgeNext() {
	c := n.pg.waiting[0]
	n.pg.waiting = n.pg.waiting[1:]
	n.w.acknowledged(n, c.epoch)
	n.w.history.acknowledged(n, c.record)
	n.w.recordDurable(n, c.record)
}

func (n *Node) acknowledgeAll() {
	for len(n.pg.waiting) > 0 {
		n.acknowledgeNext()
	}
}

// admitClients lets clients connect. They see all data that existed when the server began to accept writes, including
// unacknowledged commits.
func (n *Node) admitClients() {
	if r := n.pg.hidden; r != nil && n.pg.primary {
		n.pg.hidden = nil
		if r.parent != nil && r.parent.branch != r.branch {
			r = r.parent // the end-of-recovery record has no visible data
		}
		n.w.recordDurable(n, r)
	}
}

// recordDurable records the last commit that was acknowledged or became visible while the sync key names a leader. In a
// standby cluster only the remote cluster's commits count.
func (w *World) recordDurable(n *Node, r *record) {
	it := w.store.item(cluster.KeySync)
	key := cluster.Decode([]cluster.Item{{Key: it.Key, Value: it.Value, Version: uint64(it.Version)}}).Sync
	if old := w.oracle.durable; key.Leader != "" && w.standbySince == 0 && !n.remote && n.legitimate() && (old == nil || !old.contains(r)) {
		w.oracle.durable = r
	}
}

// legitimate reports whether a server is entitled to accept writes. A Patroni member may continue briefly after losing
// its key, and the commits that it acknowledges then are lost (see docs/safety.md).
func (n *Node) legitimate() bool {
	se := n.w.store.sessions[n.w.store.item(lease.KeyLeader).Session]
	return !n.isPatroni || se != nil && se.host == n
}

// checkDurability checks that a new primary has every commit that was acknowledged or visible to clients.
func (w *World) checkDurability(n *Node) {
	if r := w.oracle.durable; r != nil && !n.disk.tip.contains(r) {
		w.violate("I5", "%s accepts writes at %s but lacks the commit at %s, which was acknowledged or read", n.host,
			position(n.disk.tip), position(r))
	}
}
