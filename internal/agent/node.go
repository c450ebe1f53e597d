package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/logqueue"
	"github.com/pgregent/pgregent/internal/sched"
)

// Node is one member of a cluster. Create it with New and start it with Run. Its other exported methods are safe for
// concurrent use at any time.
//
// Internally, a Node consists of components. Each one modifies only its own fields, and reads only the capitalized
// fields of the others.
type Node struct {
	*base
	lineage         lineage
	walAvailability walAvailability
	slots           slots
	archive         archive
	tasks           tasks
	bootstrap       bootstrap
	peers           peers
	failsafe        failsafe
	requests        requests
	syncRep         syncReplication
	scripts         scripts
	publisher       publisher
	report          report
	formerRemote    formerRemote
	reachability    reachability
	overviewCache   overviewCache
	eventCache      eventCache
	eventLog        eventLog

	revocation revocation
	rollback   rollback

	stopping    bool
	stopAt      time.Duration // when the stop was requested
	storeClosed bool          // the node is stopping because its store was closed
	detaching   bool          // Run is to return without stopping anything
}

// base holds the core components. The other components depend on them, never the reverse.
type base struct {
	*common
	store    store
	config   config
	guard    guard
	lease    leaseHolder
	postgres controller
	server   server
}

// assemble wires the components together.
func (n *Node) assemble() {
	b, c := n.base, n.common
	b.store.common, b.guard.common, b.postgres.common = c, c, c
	b.store.Tracker.common = c
	b.config.common, b.config.store = c, &b.store
	b.lease.common, b.lease.store, b.lease.config, b.lease.guard = c, &b.store, &b.config, &b.guard
	b.server.common, b.server.store, b.server.config, b.server.postgres = c, &b.store, &b.config, &b.postgres
	n.lineage.base, n.walAvailability.base, n.tasks.base, n.peers.base, n.requests.base, n.scripts.base = b, b, b, b, b, b
	n.syncRep.base, n.syncRep.server = b, &b.server
	n.failsafe.base, n.failsafe.peers = b, &n.peers
	n.failsafe.slots, n.failsafe.publisher = &n.slots, &n.publisher
	n.slots.base, n.slots.peers, n.slots.archive = b, &n.peers, &n.archive
	n.archive.base = b
	n.formerRemote.base, n.formerRemote.lineage = b, &n.lineage
	n.reachability.base, n.reachability.peers = b, &n.peers
	n.eventLog.base = b
	n.rollback = rollback{base: b, lineage: &n.lineage, peers: &n.peers}
	n.publisher.common, n.report.common = c, c
	n.revocation.base, n.revocation.peers, n.revocation.report = b, &n.peers, &n.report
}

// NewOn is like New but takes the node's dependencies explicitly, for example from a simulator. They replace the
// corresponding fields of c.
func NewOn(c Config, deps Deps) *Node {
	deps = deps.adapted()
	log := c.Log.With("member", c.Name)
	n := &Node{
		base: &base{
			common: &common{cfg: c, deps: deps, host: deps.Host, log: log, problems: problems{log: log, now: deps.Host.Now},
				counters: counters{},
				trace:    &tracer{clock: deps.Host.Now, date: deps.Host.Date}, writeTracker: &writeTracker{}},
			store:    store{Store: deps.Store, decode: deps.Decode},
			postgres: controller{Postgres: sched.NewPostgres(deps.Host, deps.Postgres)},
			server:   server{full: map[string]bool{}, observer: observer{begun: -observeIdle - observeStale, asked: -1}},
			config: config{
				Dynamic:        cluster.ParseDynamic(bootstrapConfig(c.Bootstrap)),
				BootstrapError: faultTexts(cluster.ValidateChange(nil, c.Bootstrap)),
				Settings:       mergeSettings(c.Local, nil),
			},
		},
		peers:        peers{Peers: deps.Peers, answers: map[string]answer{}},
		scripts:      scripts{Scripts: deps.Scripts},
		publisher:    publisher{keys: map[string]dcs.Op{}, callbacks: callbacks.NewRunner(c.Callbacks, log)},
		failsafe:     failsafe{voted: -time.Hour},
		reachability: reachability{tried: map[string]pollResult{}},
	}
	if n.deps.Decide == nil {
		n.deps.Decide = policy.Decide
	}
	if n.store.decode == nil {
		n.store.decode = new(Decoder).Decode
	}
	n.assemble()
	n.report.Store(&api.Report{
		PgregentStatus: api.PgregentStatus{Instance: n.deps.Instance, Version: c.Version,
			Reason: api.ReasonStarting},
		Name: c.Name, Scope: c.Scope, Tags: c.Tags, State: cluster.StateStopped, Role: cluster.RoleUninitialized,
		LoopAt: n.host.Date()})
	return n
}

// Run runs the member until ctx is done. It then hands over the leadership, stops PostgreSQL unless the cluster is
// paused, and returns nil. It returns an error if the node cannot run: its name is in use, or the state directory or
// the guard is unusable. If the store is closed while the node runs, Run stops PostgreSQL and returns an error that
// wraps dcs.ErrClosed. Run may be called only once.
func (n *Node) Run(ctx context.Context) (err error) {
	n.host.Do(func() {
		if n.runCalled {
			err = errors.New("ha: Run was already called: create a new Node after the first one has returned")
			return
		}
		n.runCalled = true
		if ctx.Err() != nil {
			n.stopping, n.stopAt = true, n.host.Now() // Stop before acquiring anything.
		}
		defer context.AfterFunc(ctx, n.Stop)()
		err = n.serve(ctx)
	})
	logqueue.Flush(n.log, logFlushTimeout)
	return err
}

// logFlushTimeout is how long Run waits on exit for a blocked log handler.
const logFlushTimeout = time.Second

// Stop begins a graceful shutdown, as canceling Run's context does. It does not wait for Run to return.
func (n *Node) Stop() {
	n.postExternal(func() {
		if !n.stopping {
			n.stopping, n.stopAt = true, n.host.Now()
		}
	})
}

func (n *Node) serve(ctx context.Context) error {
	defer n.releaseName()
	// The loop outlives ctx, because a graceful shutdown needs the DCS and PostgreSQL.
	runCtx, end := n.host.Within(context.WithoutCancel(ctx), sched.NoTimeout)
	defer end()
	// Open the guard first. It terminates what its predecessor left, which must not wait for the DCS.
	err := n.open(ctx, runCtx)
	if err == nil || errors.Is(err, fence.ErrInUse) {
		if taken := n.peers.checkName(ctx); taken != nil {
			n.guard.disconnect(runCtx)
			return taken
		}
	}
	if err != nil && ctx.Err() != nil {
		return nil // Stopped during startup. A running primary still has its deadline.
	}
	if err != nil {
		return err
	}
	n.host.Go(func() { n.server.observe(runCtx) })
	n.host.Go(func() { n.revocation.monitor(runCtx) })
	watched := n.deps.Watch(runCtx, n.store.changed)
	err = n.loop(runCtx)
	n.eventLog.close(context.WithoutCancel(ctx), n.exitReason(err), n.detaching)
	end()
	n.host.Call(watched)
	n.host.Await(context.WithoutCancel(ctx), sched.NoTimeout, func() bool { return n.server.ObserverDone })
	n.config.awaitCopy()
	n.store.Tracker.awaitSave(context.WithoutCancel(ctx))
	n.host.Call(n.publisher.close) // Callbacks own a virtual IP until the guard is disconnected.
	_ = n.guard.Close()
	return err
}

// open loads the persistent state and connects to the guard. Background work that it starts ends with runCtx.
func (n *Node) open(ctx, runCtx context.Context) error {
	if err := n.lineage.open(); err != nil {
		return err
	}
	n.eventLog.open(n.lineage.SystemID != "")
	n.config.load()
	n.store.Tracker.load()
	n.scripts.configureScripts()
	if err := n.guard.open(ctx, runCtx, n.onGuard); err != nil {
		return err
	}
	n.failsafe.open()
	n.lease.newLease()
	if _, open := n.lease.Open(); open { // The primary outlived the previous agent. Callbacks need its deadline too.
		n.publisher.leadsUntil(n.lease.until())
	}
	return nil
}

// releaseName clears the published instance, so that a name check by another node finds the name free.
func (n *Node) releaseName() {
	n.report.change(func(r *api.Report) { r.Instance = "" })
	n.runEnded = true
}

func (n *Node) loop(runCtx context.Context) error {
	busyCycles := 0 // consecutive cycles that changed something
	n.drainInbox()  // A stop may already have been requested.
	for turn := 0; ; turn++ {
		d, again := n.cycle(runCtx)
		n.stopIfStoreClosed()
		if turn == 0 && n.cfg.Ready != nil {
			go n.notifyReady()
		}
		if n.detaching && n.tasks.Current == nil {
			n.log.Info("agent detached; PostgreSQL keeps running, a primary only until its lease deadline")
			return nil
		}
		if n.stopping && d.Reason == policy.ReasonStopped {
			if n.config.Pause && n.cfg.TakesAll {
				return n.stopPostgres(runCtx, n.server.planShutdown(runCtx, ""))
			}
			if !n.config.Pause {
				n.guard.shutdown(runCtx)
			}
			return n.storeClosedError()
		}
		if busyCycles++; !again {
			busyCycles = 0
		}
		if !n.wait(runCtx, d.Wake, busyCycles) {
			return fmt.Errorf("ha: %s did not stop gracefully within %v (%s: %s); the guard fences a primary at its lease deadline",
				n.cfg.Name, n.cfg.StopTimeout, d.Reason, d.Detail)
		}
	}
}

func (n *Node) notifyReady() {
	if err := sched.RecoverPanic(func() error { n.cfg.Ready(); return nil }); err != nil {
		n.log.Error("Config.Ready panicked", "error", err)
	}
}

// stopIfStoreClosed begins a shutdown if the store was closed, because the lease can no longer be renewed.
func (n *Node) stopIfStoreClosed() {
	if n.store.Closed && !n.stopping && !n.detaching {
		n.log.Error("DCS client was closed while the agent was running; stopping PostgreSQL")
		n.stopping, n.stopAt, n.storeClosed = true, n.host.Now(), true
	}
}

// storeClosedError returns Run's error if closing the store prevented a graceful handover, or nil.
func (n *Node) storeClosedError() error {
	if !n.store.Closed || !n.storeClosed && !n.lease.Unreleased() {
		return nil
	}
	return fmt.Errorf("ha: %w: %s stopped without a switchover; close the store only after Run has returned",
		dcs.ErrClosed, n.cfg.Name)
}

// cycle runs one HA cycle: observe, decide, act. again reports that something has changed, so the next cycle should
// start immediately.
func (n *Node) cycle(ctx context.Context) (d policy.Decision, again bool) {
	began, date := n.host.Now(), n.host.Date()
	n.awaitIntent(ctx)
	v := n.observe(ctx)
	rules := policy.Config{Dynamic: n.config.Dynamic}
	d = n.deps.Decide(v, rules)
	for once := false; n.store.Err == nil && (destructive(d) && !once || n.store.FromCache && !isPassive(d)); {
		once = destructive(d)
		n.store.forceRead()
		n.store.allowCache(false)
		v = n.observe(ctx)
		rules.Dynamic = n.config.Dynamic
		d = n.deps.Decide(v, rules)
	}
	n.store.allowCache(isPassive(d)) // A failed write disallows it again.
	n.report.logDecision(v, d)
	n.reportRestore(v, d)
	n.rollback.record(v, d)
	n.report.reportNoLeader(d, n.store.Seen && n.store.Err == nil, n.store.Leader.Name != "" || n.config.Pause,
		n.config.TTL)
	ended := n.traceDecision(v, d)
	n.eventLog.recordCycle(ctx, v, d, ended, n.failsafe.loadedVoter().snapshot.Load().GrantedAt())
	last := n.tasks.Current
	outcome, again := n.act(ctx, v, d)
	n.requests.expire(d)
	n.expireOverview()
	n.store.Tracker.save(ctx)
	// A promotion waits for this cycle to end, so publishing is left to the next one.
	if t := n.tasks.Current; !n.store.JustAcquired && (t == nil || t == last || t.kind != policy.TaskPromote) {
		n.publish(ctx)
	}
	n.sendReport(v, d)
	n.report.recordDecision(policy.NewInput(v, rules), d, outcome, began, date, ended)
	return d, again
}

// destructive reports whether a decision irreversibly replaces data. Such a decision is carried out only if a second
// observation confirms it.
func destructive(d policy.Decision) bool {
	return slices.ContainsFunc(d.Actions, func(a policy.Action) bool {
		switch a.(type) {
		case policy.Clone, policy.Rewind:
			return true
		}
		return false
	})
}

// isPassive reports whether a decision does nothing except possibly renew the lease at its known version.
func isPassive(d policy.Decision) bool {
	return !slices.ContainsFunc(d.Actions, func(a policy.Action) bool {
		r, renews := a.(policy.Renew)
		return !renews || r.Announce.ID != ""
	})
}

// wait blocks until a loop event arrives or wake has passed. It returns false if StopTimeout has expired.
func (n *Node) wait(ctx context.Context, wake time.Duration, busyCycles int) bool {
	n.store.forceRead()
	news := 0
	if busyCycles > 0 {
		// A cycle that changed something is followed by another immediately. A long run of them is throttled, so that
		// no DCS response can cause a busy loop.
		news, wake = 1, 0
		if busyCycles > 4 {
			wake = min(time.Duration(busyCycles)*10*time.Millisecond, 500*time.Millisecond)
		}
	}
	if wake > 0 || busyCycles == 0 {
		wake = max(wake, 5*time.Millisecond)
		if n.stopping {
			wake = min(wake, max(n.stopAt+n.cfg.StopTimeout-n.host.Now(), 0))
		}
		if !n.host.Await(ctx, wake, func() bool { return len(n.inbox) > 0 }) {
			news++
		}
	}
	if news += n.drainInbox(); news != 1 {
		n.store.forceRead()
	}
	return !n.stopping || n.host.Now() < n.stopAt+n.cfg.StopTimeout
}
