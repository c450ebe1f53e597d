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
	// siteUnknown is set if the agent that wrote the value had never seen the key of one of the members in it.
	siteUnknown bool
}

// waitingCommit is a commit that is waiting for synchronous standbys.
type waitingCommit struct {
	record *walRecord
	epoch  uint64
}

// SetSyncStandbys sets synchronous_standby_names. The change takes effect for all sessions at once, at some time during
// the call.
func (c *controller) SetSyncStandbys(ctx context.Context, names string) (wal.LSN, error) {
	c.a.checkYields("Controller.SetSyncStandbys")
	n := c.n
	acks, err := syncrep.ParseAcks(names)
	if err != nil || n.disk.dataState == 0 {
		return 0, postgres.ErrDataDir
	}
	value := syncNames{acks: acks, text: names, siteUnknown: !c.a.hasSeenAll(acks.Members)}
	n.disk.syncNames = value
	n.syncNamesBeforeRollback = nil
	gen := n.pg.generation
	if err := c.sleepRandom(ctx, time.Millisecond, 5*time.Millisecond, 50*time.Millisecond); err != nil {
		return 0, err
	}
	if n.pg.state != pgRunning || n.pg.generation != gen {
		return 0, nil
	}
	n.pg.syncNames = value
	n.ackReplicatedCommits()
	if !n.pg.isPrimary {
		return 0, nil
	}
	if err := c.sleepRandom(ctx, time.Millisecond, 5*time.Millisecond, 50*time.Millisecond); err != nil {
		return 0, err
	}
	if !n.pg.isPrimary || n.pg.generation != gen {
		return 0, postgres.ErrNotRunning
	}
	n.disk.walTip = n.disk.walTip.append(8)
	n.w.onWALAdvanced(n)
	n.w.sendNewWAL(n)
	return n.disk.walTip.lsn, nil
}

// ackReplicatedCommits acknowledges the commits that enough standbys have received.
func (n *Node) ackReplicatedCommits() {
	if !n.pg.isPrimary || n.pg.frozenUntil > n.w.now {
		return
	}
	for len(n.pg.waitingCommits) > 0 {
		c, have := n.pg.waitingCommits[0], 0
		for _, o := range n.w.nodes {
			if o.pg.streaming && o.pg.streamSource == n && o.disk.walTip.contains(c.record) &&
				n.pg.acks.Members.Has(o.name) {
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
	c := n.pg.waitingCommits[0]
	n.pg.waitingCommits = n.pg.waitingCommits[1:]
	n.w.onWriteAcknowledged(n, c.epoch)
	n.w.checkTwoSites(n, c.record)
	n.w.writeHistory.recordAck(n, c.record)
	n.w.recordDurable(n, c.record)
}

func (n *Node) acknowledgeAll() {
	for len(n.pg.waitingCommits) > 0 {
		n.acknowledgeNext()
	}
}

// admitClients lets clients connect. They see all data that existed when the server began to accept writes, including
// unacknowledged commits.
func (n *Node) admitClients() {
	if r := n.pg.walTipBeforeAdmission; r != nil && n.pg.isPrimary {
		n.pg.walTipBeforeAdmission = nil
		if r.parent != nil && r.parent.branch != r.branch {
			r = r.parent // the end-of-recovery record has no visible data
		}
		n.w.recordDurable(n, r)
	}
}

// recordDurable records the last commit that was acknowledged or became visible while the sync key names a leader. In a
// standby cluster only the remote cluster's commits count.
func (w *World) recordDurable(n *Node, r *walRecord) {
	it := w.store.item(cluster.KeySync)
	key := cluster.Decode([]cluster.Item{{Key: it.Key, Value: it.Value, Version: uint64(it.Version)}}).Sync
	if old := w.oracle.lastDurableCommit; key.Leader != "" && w.standbyClusterSince == 0 && !n.isRemote &&
		n.isEntitledToWrite() && (old == nil || !old.contains(r)) {
		w.oracle.lastDurableCommit = r
	}
}

// isEntitledToWrite reports whether a server is entitled to accept writes. A Patroni member may continue briefly after
// losing its key, and the commits that it acknowledges then are lost (see docs/safety.md).
func (n *Node) isEntitledToWrite() bool {
	se := n.w.store.sessions[n.w.store.item(lease.KeyLeader).Session]
	return !n.isPatroni || se != nil && se.host == n
}

// checkDurability checks that a new primary has every commit that was acknowledged or visible to clients.
func (w *World) checkDurability(n *Node) {
	if r := w.oracle.lastDurableCommit; r != nil && !n.disk.walTip.contains(r) {
		w.reportViolation("I5", "%s accepts writes at %s but lacks the commit at %s, which was acknowledged or read", n.host,
			formatPosition(n.disk.walTip), formatPosition(r))
	}
}
