package agent

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/syncrep"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// syncReplication is what commits wait for while this node leads: synchronous replication. Package syncrep decides; here its
// steps are taken, one at a time, each when the one before is in force.
type syncReplication struct {
	*base
	server          *server
	postmasterStart time.Time     // when the postmaster began that the rest is about; zero: this node does not lead
	acks            syncrep.Acks  // what commits wait for there
	text            string        // ... as synchronous_standby_names has it
	known           bool          // that is certain, and so is from
	from            wal.LSN       // a standby that has flushed this has all that was acknowledged before acks counted
	next            *syncrep.Acks // what they are to wait for: neither is certain until the change has come through
	seen            time.Duration // when a standby was last here
	refreshPending  bool          // PostgreSQL is about to be looked at again
	mismatch        bool          // the server says that commits wait for others than they were told to
	// writeInDoubt reports whether a change of the key `sync` may still be on its way, whose outcome nobody here knows: what
	// commits wait for must not change by what the key says before.
	writeInDoubt bool
	// writeFailed reports whether the last attempt to update the `sync` key failed.
	writeFailed bool
	checks      map[string]*senderCheck // by member name
}

// holdClients is asked before a server takes writes. again: this node was the last to do so, and may have commits that
// no standby has, however its server ended. Everybody reads them from now on, and they would be gone after a failover:
// so clients wait until standbys have them, unless nobody else may be promoted anyway (hazard B4). That survives this
// agent.
//
// Sessions that are open on a replica when it is promoted go on. They see nothing that they did not see before.
func (n *Node) holdClients(again bool) bool {
	key := n.store.Sync
	alone := key.Leader == "" || len(key.Standbys) == 0 && strings.EqualFold(key.Leader, n.cfg.Name)
	n.lineage.holdClients(again && n.config.SynchronousMode != "" && !alone)
	return n.lineage.ClientsOut
}

// admitClients lets clients in when enough standbys have what was there before commits waited for them.
func (n *Node) admitClients(ready syncrep.Names) {
	c, have := &n.syncRep, 0
	for _, name := range ready {
		if c.acks.Members.Has(name) {
			have++
		}
	}
	if n.lineage.ClientsOut && have >= c.acks.Count {
		n.lineage.holdClients(false)
		n.log.Info("clients are let in: standbys have everything that was there when the server was started")
	}
}

// reconcileSyncRep takes the next step, at the end of a leader's turn.
//
// Safety: an open epoch is not enough. In a pause a leader that was replaced may go on to its deadline: the key `sync`
// is the next one's, also when that has given the lease back.
func (n *Node) reconcileSyncRep(ctx context.Context) {
	c, s, key := &n.syncRep, n.server.Status, n.store.Sync
	leads := n.lease.isMine()
	on := n.config.SynchronousMode != ""
	if !leads || !on {
		n.problems.set(subjectCommits, "")
		n.problems.set(subjectImpostor, "")
		n.problems.set(subjectSyncNames, "")
	}
	if !leads || !s.Answered || s.Role != postgres.RolePrimary {
		c.postmasterStart = time.Time{}
		return
	}
	if !c.postmasterStart.Equal(s.PostmasterStart) {
		c.begin(s)
	}
	switch {
	case c.next != nil:
		c.applyAcks(ctx, *c.next)
	case !on && n.lineage.ClientsOut:
		n.lineage.holdClients(false)
	case !on && key.Leader != "":
		n.writeSyncKey(ctx, dcs.Delete(cluster.KeySync)) // first: it promises what commits are about to stop waiting for
	case !on && c.acks.Count > 0:
		c.applyAcks(ctx, syncrep.Acks{}) // what the settings have counts again
	case !on:
	case !c.known:
		c.applyAcks(ctx, c.acks)
	case c.changedExternally(s.SyncNames):
		c.refreshSoon(ctx)
	case c.writeInDoubt && strings.EqualFold(key.Leader, n.cfg.Name):
		n.writeSyncKey(ctx, putVotes(votes(key))) // a new version: what is on its way is refused
	case key.Leader == "":
		n.writeSyncKey(ctx, putVotes(syncrep.Votes{Leader: n.cfg.Name}))
	default:
		n.stepSyncRep(ctx, syncrep.State{Acks: c.acks, Votes: votes(key)})
	}
}

func (n *Node) stepSyncRep(ctx context.Context, state syncrep.State) {
	c := &n.syncRep
	if c.verifySenders() {
		c.known = false // Applying synchronous_standby_names again writes a WAL record.
		c.refreshSoon(ctx)
	}
	c.problems.set(subjectSyncNames, c.unusableNames())
	wanted := c.wanted()
	n.admitClients(wanted.Ready)
	if len(wanted.Active) > 0 {
		c.seen = n.host.Now()
	}
	c.reportProblems(wanted)
	if len(wanted.Active) == 0 && c.trustsSuspect(state.Votes) {
		// Strict mode would keep waiting for the voters, and so keep accepting the suspect's acknowledgements.
		n.writeSyncKey(ctx, putVotes(syncrep.Votes{Leader: n.cfg.Name}))
		return
	}
	if len(wanted.Active) == 0 && !wanted.Strict && n.host.Now()-c.seen < n.config.LoopWait {
		c.refreshSoon(ctx) // after a change of the leader, or a restart, they are about to come
		return
	}
	switch step := syncrep.Next(state, wanted); {
	case step.Kind == syncrep.StepVotes:
		n.writeSyncKey(ctx, putVotes(step.Votes))
	case step.Kind == syncrep.StepAcks:
		c.applyAcks(ctx, step.Acks)
	case syncStandbyNames(c.acks, wanted.All) != c.text:
		c.applyAcks(ctx, c.acks) // the mode has changed, and with it the form
	case len(wanted.Ready) < len(wanted.Active):
		c.refreshSoon(ctx)
	}
}

const subjectCommits = "commits"

const subjectSyncNames = "member names"

const subjectBlockedCommits = "blocked commits"

// reportBlockedCommits reports that commits wait for a disconnected synchronous standby which the leader cannot
// replace, because it cannot update the `sync` key.
func (n *Node) reportBlockedCommits() {
	c, s := &n.syncRep, n.server.Status
	_, leads := n.lease.Open()
	managed := leads && n.config.SynchronousMode != "" && s.Answered && c.postmasterStart.Equal(s.PostmasterStart)
	dcsFailing := n.store.Err != nil || c.writeFailed
	text := ""
	if managed && dcsFailing {
		var connected []string
		for _, sender := range s.Walsenders {
			connected = append(connected, sender.ApplicationName)
		}
		if (syncrep.State{Acks: c.acks}).Waits(syncrep.Set(connected...)) {
			text = "commits wait for a disconnected synchronous standby, which cannot be replaced while the DCS " +
				"is unavailable or rejects writes; repair the DCS, or bring the standby back"
		}
	}
	n.problems.set(subjectBlockedCommits, text)
}

// reportProblems shows what makes commits less than synchronous_mode promises, until it is over. A standby that is away for a
// moment is nothing.
func (c *syncReplication) reportProblems(w syncrep.Wanted) {
	text, away := "", len(w.Active) == 0 && c.host.Now()-c.seen >= c.config.LoopWait
	level := c.config.Settings.For(cluster.RolePrimary).Parameters["synchronous_commit"]
	switch now := c.server.SyncCommit; {
	case !cluster.WaitsForStandbys(level):
		text = "synchronous_mode is on, but synchronous_commit is " + level + " in the settings: commits wait for no " +
			"standby, and a failover can lose them; take that setting out"
	case !cluster.WaitsForStandbys(now):
		text = "synchronous_mode is on, but synchronous_commit is " + now + " on this server: commits wait for no " +
			"standby, and a failover can lose them; ALTER SYSTEM RESET synchronous_commit, and reload"
	case away && w.Strict:
		text = "commits wait, because synchronous_mode_strict is on and no member can be a synchronous standby now; " +
			"bring one back"
	case away:
		text = "synchronous_mode is on, but no member can be a synchronous standby now: commits are on this member " +
			"alone, and are lost with it; bring one back"
	}
	c.problems.set(subjectCommits, text)
}

// begin learns what a server says that has just become the leader's. Whatever it is, commits wait by it; who has what
// was acknowledged before has to be found out.
func (c *syncReplication) begin(s postgres.Status) {
	*c = syncReplication{base: c.base, server: c.server, postmasterStart: s.PostmasterStart, text: s.SyncNames, seen: c.host.Now(),
		writeInDoubt: true} // an earlier agent may have left one
	c.checks = map[string]*senderCheck{}
	var err error
	if c.acks, err = c.store.parseSyncStandbyNames(s.SyncNames); err != nil {
		c.log.Warn("synchronous_standby_names is not understood, and replaced", "value", s.SyncNames, "error", err)
	}
}

// changedExternally notices that commits wait for others than they were told to: somebody has changed that past the settings.
// One look may have been begun before the last change of our own; after the second one nothing is certain any more.
func (c *syncReplication) changedExternally(names string) bool {
	again := c.mismatch
	c.mismatch = names != c.text
	c.known = !c.mismatch || !again
	return c.mismatch
}

// applyAcks changes synchronous_standby_names beside the loop.
func (c *syncReplication) applyAcks(ctx context.Context, acks syncrep.Acks) {
	c.next = &acks
	text, began := syncStandbyNames(acks, c.config.SynchronousMode == "on"), c.postmasterStart
	begun := c.postgres.background(ctx, "synchronous_standby_names", 10*time.Second, func(ctx context.Context) error {
		from, err := c.postgres.SetSyncStandbys(ctx, text)
		if err != nil || from == 0 || !c.postmasterStart.Equal(began) {
			return err // 0: the server has ended, and what was seen of its standbys proves nothing
		}
		if text != c.text {
			c.log.Info("what commits wait for has changed", "synchronous_standby_names", text)
		}
		c.acks, c.text, c.next, c.from, c.known = acks, text, nil, from, true
		c.server.requestRefresh()
		c.post(func() {})
		return nil
	})
	if !begun {
		c.refreshSoon(ctx)
	}
}

// refreshSoon looks at PostgreSQL before the loop would: the next step waits for what changes there by itself.
func (c *syncReplication) refreshSoon(ctx context.Context) {
	if c.refreshPending {
		return
	}
	c.refreshPending = true
	c.host.Go(func() {
		c.sleep(ctx, 50*time.Millisecond)
		c.refreshPending = false
		c.server.requestRefresh()
		c.post(func() {})
	})
}

func votes(k cluster.Sync) syncrep.Votes {
	return syncrep.Votes{Leader: k.Leader, Quorum: k.Quorum, Voters: syncrep.Set(k.Standbys...)}
}

func putVotes(v syncrep.Votes) dcs.Op {
	return dcs.Put(cluster.KeySync, cluster.EncodeSync(cluster.Sync{Leader: v.Leader, Quorum: v.Quorum,
		Standbys: v.Voters}))
}

// writeSyncKey changes the key `sync`, if it is as it was read and this node still holds the lease.
func (n *Node) writeSyncKey(ctx context.Context, op dcs.Op) {
	record, _ := n.store.Snap.Item(lease.KeyLease)
	txn := dcs.Txn{Then: []dcs.Op{op}, If: []dcs.Cond{{Key: lease.KeyLease, Version: record.Version},
		{Key: cluster.KeySync, Version: dcs.Version(n.store.Sync.Version)}}}
	sent := n.host.Now()
	res, err := n.lease.send(ctx, txn)
	c := &n.syncRep
	c.writeFailed = err != nil
	if c.writeInDoubt = err != nil; err != nil {
		n.log.Log(ctx, n.repeats.level(err.Error(), n.host.Now()), "who may be promoted could not be written", "error",
			err)
		n.store.forceRead()
		return
	}
	n.log.Info("others may be promoted", "sync", string(op.Value))
	n.applySnapshot(n.store.Snap.After(txn, res), sent)
	n.post(func() {})
}

// wanted is what the leader sees and wants (reference section 5.9.1).
func (c *syncReplication) wanted() syncrep.Wanted {
	d := c.config.Dynamic
	w := syncrep.Wanted{All: d.SynchronousMode == "on", Strict: d.SynchronousModeStrict, Leader: c.cfg.Name,
		Count: max(d.SynchronousNodeCount, 1)}
	all := c.standbys()
	for i, s := range all {
		if i >= w.Count && (w.All || s.tags.NoFailover()) {
			break
		}
		w.Active = append(w.Active, s.name)
		if s.Flushed >= c.from {
			w.Ready = append(w.Ready, s.name)
		}
	}
	w.Active, w.Ready = syncrep.Set(w.Active...), syncrep.Set(w.Ready...)
	return w
}

// standby is a member that streams from here and may be synchronous.
type standby struct {
	name     string
	tags     cluster.Tags
	diskFull bool
	postgres.Walsender
}

// standbys are those that may be synchronous, the preferred first.
func (c *syncReplication) standbys() []standby {
	var all []standby
	most, at := wal.LSN(0), c.position()
	for _, s := range c.server.Walsenders {
		m, ok := c.memberOf(s.ApplicationName)
		eligible := ok && !m.Tags.NoSync() && !m.Incomplete && m.Name != c.cfg.Name
		identified := ok && !c.isSuspect(m.Name) && whyNameNotSynchronous(c.store.Members, m) == ""
		if eligible && identified && s.State == "streaming" && s.Flushed != 0 {
			all = append(all, standby{name: m.Name, tags: m.Tags, diskFull: m.DiskFull, Walsender: s})
			most = max(most, at(s))
		}
	}
	if len(all) == 1 {
		most = c.server.Current
	}
	if lag := c.config.MaximumLagOnSyncNode; lag > 0 {
		all = slices.DeleteFunc(all, func(s standby) bool {
			return most > at(s.Walsender) && int64(most-at(s.Walsender)) > lag
		})
	}
	rank := func(s standby) int {
		return slices.Index([]string{"sync", "quorum", "potential", "async"}, s.SyncState)
	}
	slices.SortFunc(all, func(a, b standby) int {
		return cmp.Or(boolLast(a.tags.NoFailover(), b.tags.NoFailover()),
			boolLast(a.diskFull, b.diskFull), // Its promotion would probably fail.
			cmp.Compare(b.tags.SyncPriority(), a.tags.SyncPriority()), cmp.Compare(rank(a), rank(b)),
			cmp.Compare(at(b.Walsender), at(a.Walsender)), strings.Compare(a.name, b.name))
	})
	return all
}

// position returns what tells how far a standby is, as far as commits wait for it.
func (c *syncReplication) position() func(postgres.Walsender) wal.LSN {
	switch c.config.Settings.For(cluster.RolePrimary).Parameters["synchronous_commit"] {
	case "remote_apply":
		return func(s postgres.Walsender) wal.LSN { return s.Replayed }
	case "remote_write":
		return func(s postgres.Walsender) wal.LSN { return s.Written }
	}
	return func(s postgres.Walsender) wal.LSN { return s.Flushed }
}

func boolLast(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// memberOf is the running member that calls itself so when it streams.
func (c *syncReplication) memberOf(application string) (cluster.Member, bool) {
	i := slices.IndexFunc(c.store.Members, func(m cluster.Member) bool {
		return strings.EqualFold(m.Name, application) && m.State == cluster.StateRunning
	})
	if i < 0 {
		return cluster.Member{}, false
	}
	return c.store.Members[i], true
}

// beforePromotion has the commits of the primary that this node is about to become wait for those whom the next
// election will ask: whoever leads after it has them. Where nobody has said yet who that is, as in a cluster that has
// followed another one, they wait until somebody is known to have them.
func (n *Node) beforePromotion(ctx context.Context) error {
	key := n.store.Sync
	if n.holdClients(strings.EqualFold(key.Leader, n.cfg.Name) || n.lineage.isOwnTimeline()) {
		s := n.config.Settings.For(n.roleName(postgres.RoleReplica))
		s.ClientsOut = true
		if _, err := n.postgres.configure(ctx, s, postgres.RoleReplica, postgres.Upstream{Keep: true}); err != nil {
			n.log.Warn("clients are let in before standbys have every commit", "error", err)
		}
	}
	return n.waitForVoters(ctx)
}

// waitForVoters has the commits of the primary that is about to run here wait for those whom the next election will
// ask. Those of a server that is started again may have waited for others: whoever has taken the lease since, and led
// for no moment, has changed who votes.
func (n *Node) waitForVoters(ctx context.Context) error {
	key, d := n.store.Sync, n.config.Dynamic
	if d.SynchronousMode == "" {
		return nil
	}
	var acks syncrep.Acks
	if key.Leader != "" {
		acks = syncrep.State{Votes: votes(key)}.Promoted(n.cfg.Name, d.SynchronousNodeCount).Acks
	}
	if acks.Count == 0 && (d.SynchronousModeStrict || key.Leader == "" && n.syncRep.others(n.cfg.Name)) {
		acks = syncrep.Acks{Count: 1, Members: syncrep.Names{syncrep.Nobody}}
	}
	_, err := n.postgres.SetSyncStandbys(ctx, syncStandbyNames(acks, d.SynchronousMode == "on"))
	return err
}

// awaitRemoval is called before a standby is stopped in order: it returns when the leader's commits do not wait for it any
// more, or cannot do without it. The leader sees by the member key that this one is stopping, once in a loop_wait
// (reference section 5.9.5).
func (c *syncReplication) awaitRemoval(ctx context.Context) {
	if !c.needed() {
		return
	}
	began := c.host.Now()
	c.host.Await(ctx, min(2*c.config.LoopWait+time.Second, 25*time.Second), func() bool { return !c.needed() })
	c.log.Info("this standby is about to stop", "still synchronous", c.needed(), "waited", c.host.Now()-began)
	c.sleep(ctx, 500*time.Millisecond) // the key changes first, then what commits wait for
}

// needed reports whether each commit of the leader waits for this standby, and could wait for less.
func (c *syncReplication) needed() bool {
	key, leader := c.store.Sync, c.store.Leader.Name
	return c.config.SynchronousMode != "" && c.store.Err == nil && key.Quorum == 0 && key.Votes(c.cfg.Name) &&
		leader != c.cfg.Name && strings.EqualFold(leader, key.Leader) &&
		(!c.config.SynchronousModeStrict || c.others(leader))
}

// others reports whether there is another member beside the leader that can be a synchronous standby.
func (c *syncReplication) others(leader string) bool {
	return slices.ContainsFunc(c.store.Members, func(m cluster.Member) bool {
		return m.Name != c.cfg.Name && m.Name != leader && m.State == cluster.StateRunning && !m.Tags.NoSync()
	})
}
