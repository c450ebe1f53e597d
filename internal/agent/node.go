package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/callbackrunner"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/agent/failsafe"
	"github.com/pgregent/pgregent/internal/agent/fencing"
	"github.com/pgregent/pgregent/internal/agent/journal"
	"github.com/pgregent/pgregent/internal/agent/leaseholder"
	"github.com/pgregent/pgregent/internal/agent/lineage"
	"github.com/pgregent/pgregent/internal/agent/peers"
	"github.com/pgregent/pgregent/internal/agent/pgserver"
	"github.com/pgregent/pgregent/internal/agent/prewarm"
	"github.com/pgregent/pgregent/internal/agent/readlease"
	"github.com/pgregent/pgregent/internal/agent/replication"
	"github.com/pgregent/pgregent/internal/agent/restore"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/agent/settings"
	"github.com/pgregent/pgregent/internal/agent/statedir"
	"github.com/pgregent/pgregent/internal/agent/upgrade"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/guardapi"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/core/recording"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/sys/logqueue"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/guardconn"
	"github.com/pgregent/pgregent/problem"
)

// Node is one member of a cluster. Create it with New and start it with Run. Its other exported methods are safe for
// concurrent use at any time.
//
// A Node owns its components and coordinates them. No component refers to the Node.
type Node struct {
	guardOverride *guardconn.Client // see ReplaceGuard

	cfg             Config // the configuration at startup; config has the settings that a reload can change
	deps            Deps
	host            sched.Host
	log             *slog.Logger
	inbox           *component.Inbox
	problems        *component.Problems
	counters        component.Counters
	serviceProblems map[string][]problem.Problem // by service; see ReportProblems
	logLimiter      component.LogLimiter
	stateDir        *statedir.Dir
	disks           diskMonitor
	tracer          *journal.TransitionTracer
	writeTracker    *journal.WriteTracker

	// The DCS, the configuration and the local processes.
	store    *dcsstate.Store
	config   *settings.Config
	postgres *pgserver.Controller
	server   *pgserver.Server
	guard    *fencing.Guard
	lease    *leaseholder.Holder

	// What this node publishes.
	report    *report
	publisher *publisher
	eventLog  *journal.Log

	// The other members and the history of the WAL.
	peers         *peers.Poller
	reachability  *peers.ReachabilityMonitor
	preferredSite preferredSiteTimer
	comparer      *leaderComparer
	collations    *collationMonitor
	walTransfer   *walTransfer
	revocation    *peers.LeaseRevoker
	readLease     *readlease.Manager
	lineage       *lineage.Tracker
	rollback      *lineage.RollbackDetector
	formerRemote  *lineage.FormerRemoteMonitor

	// Replication and failsafe mode.
	syncRep         *replication.Sync
	archive         *replication.BacklogArchiver
	slots           *replication.Slots
	walAvailability *replication.WALRemovalDetector
	replay          *replication.ReplayMonitor
	failsafe        *failsafe.Mode

	// Prewarming.
	pageSender *prewarm.Sender
	pageLoader *prewarm.Loader

	// Work in progress and requests of operators.
	tasks         *tasks
	preparer      *preparer
	upgrade       *upgrade.Member
	restore       *restore.Member
	rolling       *rollingRestarter
	standbySignal *standbySignalKeeper
	requests      *requests
	scripts       *scripts
	monitor       *verdictMonitor
	prober        *prober
	probeMonitor  *probeMonitor
	sessions      *sessionMonitor
	overviewCache *overviewCache

	bootstrap    bootstrap
	dataReplaced bool // an operator has restored or upgraded the local data; see detectRestoredOrUpgradedData

	stopping        bool
	stopRequestedAt time.Duration // when the stop was requested
	stopExtension   time.Duration // the time for the proxies; see prepareProxiesForDemotion
	storeClosed     bool          // the node is stopping because its store was closed
	detaching       bool          // Run is to return without stopping anything
}

// NewWithDeps is like New but takes the node's dependencies explicitly, for example from a simulator. They replace the
// corresponding fields of c.
func NewWithDeps(c Config, deps Deps) *Node {
	deps = deps.withAdapters()
	if deps.Decide == nil {
		deps.Decide = policy.Decide
	}
	self := component.Identity{Name: c.Name, Scope: c.Scope, Site: c.Site, APIURL: c.APIURL, Platform: c.Platform, Instance: deps.Instance}
	stateDir := statedir.New(deps.Host, deps.Disk)
	env := component.NewEnv(self, deps.Host, c.Log.With("member", c.Name), stateDir)
	env.LoopDisk = stateDir.LoopDisk()
	env.DataDisk = deps.DataDisk
	n := &Node{
		cfg:          c,
		deps:         deps,
		host:         env.Host,
		log:          env.Log,
		inbox:        env.Inbox,
		problems:     env.Problems,
		counters:     env.Counters,
		stateDir:     stateDir,
		disks:        diskMonitor{host: env.Host, stateDir: stateDir, statePath: c.StateDir, write: deps.ProbeDataDisk},
		tracer:       journal.NewTransitionTracer(env.Host),
		writeTracker: journal.NewWriteTracker(env.Host),

		serviceProblems: map[string][]problem.Problem{},
	}

	// Each component depends only on those above it.
	n.store = dcsstate.New(env, deps.Store, deps.adaptRoster(c.Roster), deps.Decode)
	n.config = settings.New(env, n.store, c.Options, deps.Postgres.Capabilities())
	n.postgres = pgserver.NewController(env, deps.Postgres)
	n.server = pgserver.New(env, n.store, n.config, n.postgres, n.writeTracker)
	serverEnv := pgserver.Env{Env: env, Store: n.store, Config: n.config, Postgres: n.postgres, Server: n.server}
	n.guard = fencing.New(env, n.writeTracker, deps.Machine, c.FenceRequired)
	n.lease = leaseholder.New(env, n.store, n.config, n.guard)

	n.report = &report{Env: env}
	n.publisher = newPublisher(env, callbackrunner.New(c.Callbacks, env.Log), n.isBootstrapping)
	n.eventLog = journal.NewLog(env, n.writeTracker, c.OnEvent)

	n.peers = peers.NewPoller(serverEnv, n.lease, deps.Peers)
	n.reachability = peers.NewReachabilityMonitor(env, n.store, n.server, n.peers)
	n.revocation = peers.NewLeaseRevoker(serverEnv, n.lease, n.peers, n.report.setLeaderUnreachable)
	n.readLease = readlease.New(serverEnv, n.guard, n.lease, deps.Peers.Post)
	n.guard.OnReadLease = n.recordReadLease
	n.lineage = lineage.NewTracker(env, n.server, n.guard)
	n.rollback = lineage.NewRollbackDetector(serverEnv, n.guard, n.lease, n.peers, n.lineage)
	n.formerRemote = lineage.NewFormerRemoteMonitor(serverEnv, n.lease, n.lineage)

	n.syncRep = replication.NewSync(serverEnv, n.lease, n.lineage, n.peers)
	n.archive = replication.NewBacklogArchiver(serverEnv, n.lease)
	n.slots = replication.NewSlots(serverEnv, n.lease, n.peers, n.archive)
	n.walAvailability = replication.NewWALRemovalDetector(serverEnv)
	n.replay = replication.NewReplayMonitor(serverEnv)
	n.failsafe = failsafe.New(env, n.store, n.config, n.server, n.guard, n.lease, n.peers, n.slots, n.onGrantsExtendedLease)

	n.pageSender = prewarm.NewSender(serverEnv, deps.Peers)
	n.pageLoader = prewarm.NewLoader(serverEnv)

	n.tasks = &tasks{Env: env, stateDir: n.stateDir, config: n.config, server: n.server, guard: n.guard, tracer: n.tracer}
	n.walTransfer = &walTransfer{Env: env, store: n.store, postgres: n.postgres, server: n.server, lease: n.lease, tasks: n.tasks,
		peers: n.peers, revocation: n.revocation, client: deps.Peers, taskName: n.currentTaskName}
	n.prober = &prober{Env: env, guard: n.guard, stateDir: stateDir, peers: n.peers, report: n.report,
		callbacks: n.publisher.callbacks, dcsPeers: c.ProbeDCSPeers, capabilities: deps.Postgres.Capabilities()}
	n.prober.client, _ = c.Peers.(preflightProbeClient)
	n.requests = &requests{Env: env, config: n.config, server: n.server}
	n.preparer = &preparer{Env: env, store: n.store, config: n.config, server: n.server, tracer: n.tracer, requests: n.requests,
		slots: n.slots, pageSender: n.pageSender, report: n.report,
		isUrgent: func() bool { return n.stopping || n.detaching || n.preferOtherLeaderReason() != "" }}
	if c.Judge != nil {
		n.preparer.member = n
	}
	n.rolling = &rollingRestarter{Env: env, store: n.store, server: n.server, lease: n.lease}
	n.standbySignal = &standbySignalKeeper{Env: serverEnv, guard: n.guard, lease: n.lease, lineage: n.lineage,
		removesOnExit: c.RemoveStandbySignalOnExit}
	n.upgrade = upgrade.New(env, n.store, n.postgres, n.server, n.lineage, deps.Peers)
	n.restore = restore.New(env, n.store, n.server, c.Restorer)
	n.scripts = &scripts{Env: env, config: n.config, Scripts: deps.Scripts, demotionHook: c.BeforeDemotion}
	n.probeMonitor = &probeMonitor{host: env.Host, report: n.report}
	n.sessions = &sessionMonitor{Env: env, store: n.store, postgres: n.postgres, guard: n.guard, tasks: n.tasks,
		isBootstrapping: n.isBootstrapping}
	n.comparer = &leaderComparer{Env: serverEnv, tasks: n.tasks, report: n.report, scripts: n.scripts}
	n.comparer.client, _ = c.Peers.(comparisonClient)
	n.collations = &collationMonitor{Env: serverEnv, tasks: n.tasks, scanner: feature.Of(deps.Postgres.Capabilities()).Collations}
	n.monitor = &verdictMonitor{Env: env, store: n.store, peers: n.peers, report: n.report, judge: c.Judge}
	n.overviewCache = &overviewCache{Env: env, store: n.store, peers: n.peers, eventLog: n.eventLog, monitor: n.monitor}

	n.report.Store(&api.Report{
		PgregentStatus: api.PgregentStatus{Instance: n.deps.Instance, Version: c.Version,
			Reason: api.ReasonStarting},
		Name: c.Name, Scope: c.Scope, Site: c.Site, Tags: c.Tags, State: cluster.StateStopped, Role: cluster.RoleUninitialized,
		LoopAt: n.host.Date(), Undetermined: true})
	return n
}

// Run runs the member until ctx is done. It then hands over the leadership, stops PostgreSQL unless the cluster is
// paused, and returns nil. It returns an error if the node cannot run: its name is in use, or the state directory or
// the guard is unusable. If the store is closed while the node runs, Run stops PostgreSQL and returns an error that
// wraps dcs.ErrClosed. Run may be called only once.
func (n *Node) Run(ctx context.Context) (err error) {
	n.host.Do(func() {
		if !n.inbox.Open() {
			err = errors.New("ha: Run was already called: create a new Node after the first one has returned")
			return
		}
		if ctx.Err() != nil {
			n.stopping, n.stopRequestedAt = true, n.host.Now() // Stop before acquiring anything.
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
	n.inbox.PostExternal(func() {
		if !n.stopping {
			n.stopping, n.stopRequestedAt = true, n.host.Now()
		}
	})
}

func (n *Node) serve(ctx context.Context) error {
	defer n.releaseMemberName()
	// The loop outlives ctx, because a graceful shutdown needs the DCS and PostgreSQL.
	runCtx, end := n.host.WithTimeout(context.WithoutCancel(ctx), sched.NoTimeout)
	defer end()
	// Connect to the guard first. A new guard kills the PostgreSQL processes that a dead one has left, which must not
	// wait for the DCS.
	err := n.loadStateAndConnect(ctx, runCtx)
	if err == nil || errors.Is(err, guardapi.ErrInUse) {
		if nameErr := n.peers.CheckName(ctx); nameErr != nil {
			n.guard.Disconnect(runCtx)
			return nameErr
		}
	}
	if err != nil && ctx.Err() != nil {
		return nil // Stopped during startup. A running primary still has its deadline.
	}
	if err != nil {
		return err
	}
	n.host.Go(func() { n.server.Run(runCtx) })
	n.host.Go(func() { n.revocation.MonitorLeader(runCtx) })
	n.host.Go(func() { n.readLease.Run(runCtx) })
	if feature.Of(n.deps.Postgres.Capabilities()).Profile != nil {
		n.host.Go(func() { n.comparer.run(runCtx) })
	}
	if feature.Of(n.deps.Postgres.Capabilities()).ProbeSessions != nil {
		n.host.Go(func() { n.sessions.run(runCtx) })
	}
	watched := n.deps.Watch(runCtx, n.store.NotifyKeyChanged)
	err = n.loop(runCtx)
	n.eventLog.Close(context.WithoutCancel(ctx), n.exitReason(err), n.detaching)
	end()
	n.host.Call(watched)
	n.host.Await(context.WithoutCancel(ctx), sched.NoTimeout, func() bool { return n.server.ObserverDone })
	n.config.AwaitDynamicFileSave()
	n.store.Tracker.AwaitSave(context.WithoutCancel(ctx))
	n.stateDir.Close()
	// The callbacks finish first, because the guard removes their virtual IP addresses once the agent has disconnected.
	n.host.Call(n.publisher.close)
	_ = n.guard.Close()
	return err
}

// loadStateAndConnect loads the persistent state and connects to the guard. Background work that it starts ends with
// runCtx.
func (n *Node) loadStateAndConnect(ctx, runCtx context.Context) error {
	if err := n.checkStoredFormats(); err != nil {
		return err
	}
	if err := n.lineage.Open(); err != nil {
		return err
	}
	n.eventLog.Open(n.lineage.SystemID != "")
	n.config.Load()
	n.store.Tracker.Load()
	n.scripts.leaseAtStart = n.store.Tracker.Lease
	n.scripts.configureScripts()
	if err := n.guard.Connect(ctx, runCtx, n.handleGuardEvent); err != nil {
		return err
	}
	n.failsafe.Open()
	n.lease.ResetFromGuard()
	if _, open := n.lease.LatestEpoch(); open { // The primary outlived the previous agent. Callbacks need its deadline too.
		n.publisher.notifyLeaseDeadline(n.lease.EpochExpiresAt())
	}
	return nil
}

// releaseMemberName clears the instance ID in the published status, so that another node that starts under this member
// name does not find the name in use.
func (n *Node) releaseMemberName() {
	n.report.update(func(r *api.Report) { r.Instance = "" })
	n.inbox.Close()
}

func (n *Node) loop(runCtx context.Context) error {
	busyCycles := 0 // consecutive cycles that changed something
	n.inbox.Drain() // A stop may already have been requested.
	for iteration := 0; ; iteration++ {
		d, again := n.runCycle(runCtx)
		n.stopIfStoreClosed()
		if iteration == 0 && n.cfg.Ready != nil {
			go n.notifyReady()
		}
		if n.detaching && n.tasks.Current == nil {
			n.log.Info("agent detached; PostgreSQL keeps running, a primary only until its lease deadline")
			return nil
		}
		if n.stopping && d.Exit {
			if n.config.Pause && n.cfg.StopOnExit {
				return n.stopPostgres(runCtx, n.server.PlanShutdown(runCtx, ""))
			}
			if !n.config.Pause {
				n.guard.RequestExit(runCtx)
				n.standbySignal.removeOnExit(runCtx)
			}
			return n.storeClosedError()
		}
		if busyCycles++; !again {
			busyCycles = 0
		}
		if !n.waitForEvent(runCtx, d.Wake, busyCycles) {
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
		n.stopping, n.stopRequestedAt, n.storeClosed = true, n.host.Now(), true
	}
}

// storeClosedError returns Run's error if closing the store prevented a graceful handover, or nil.
func (n *Node) storeClosedError() error {
	if !n.store.Closed || !n.storeClosed && !n.lease.NeedsRelease() {
		return nil
	}
	return fmt.Errorf("ha: %w: %s stopped without a switchover; close the store only after Run has returned",
		dcs.ErrClosed, n.cfg.Name)
}

// runCycle runs one HA cycle: observe, decide, act. again reports that something has changed, so the next cycle should
// start immediately.
func (n *Node) runCycle(ctx context.Context) (d policy.Decision, again bool) {
	began, date := n.host.Now(), n.host.Date()
	n.awaitPromotionRecheck(ctx)
	// Most cycles of an early failover only wait for a poll or a task, and a DCS read in each would prolong the outage.
	// Any action is still decided again on a new read. The last cycle before an exit must write the member key.
	v := n.observe(ctx, n.revocation.LeaderUnreachable() && !n.stopping && !n.detaching)
	rules := policy.Config{Dynamic: n.config.Dynamic}
	d = n.deps.Decide(v, rules)
	// If every read of the DCS is slow, the responses to a poll in the background are always too old by the next decision. The
	// election would never end, and another member would eventually take over without this node's WAL (invariant I15). This node
	// holds no lease and runs no primary, so the wait delays neither a renewal nor a fence.
	awaitsPoll := d.Reason == policy.ReasonNoLeader && d.PollPeers && len(d.Actions) == 0 && !v.Lease.Open
	isRepeated := n.report.Load().Reason == string(d.Reason)
	wasReadSlow := v.Now-began > policy.MaxPeerAge/2
	if awaitsPoll && isRepeated && wasReadSlow && !policy.PeersPolledRecently(v) {
		n.peers.PollAndWait(ctx)
		v = n.buildPolicyView()
		d = n.deps.Decide(v, rules)
	}
	// A decision is made again on a new read if it rests on cached data, and once more before data is replaced. The leader
	// may have changed since the read, and the data that would be discarded may now be the most recent.
	isConfirmed := false
	for n.store.ReadErr == nil {
		needsConfirmation := isDestructive(d) && !isConfirmed
		actsOnCache := n.store.FromCache && !onlyRenewsOrWaits(d)
		if !needsConfirmation && !actsOnCache {
			break
		}
		isConfirmed = isDestructive(d)
		n.store.ForceReadNextCycle()
		n.store.AllowWatchCache(false)
		v = n.observe(ctx, false)
		rules.Dynamic = n.config.Dynamic
		d = n.deps.Decide(v, rules)
	}
	// After a decision that changes nothing, the next cycle may use the watch cache, unless a write fails in between. A
	// rolling restart or a restore needs real reads, because it waits for member keys, which are not watched.
	n.store.AllowWatchCache(onlyRenewsOrWaits(d) && !n.store.RollingRestart.InProgress() && !n.store.Restore.Active())
	n.report.logDecision(v, d)
	n.rollback.RecordDecision(v, d)
	n.report.decisionProblems.update(n.problems, v, rules, d)
	n.report.decisionProblems.reportUnresponsiveGuard(n.problems, v.Now, n.guard)
	record, _, _, _ := n.lease.Record()
	reportUnmanagedPrimary(n.problems, v, rules, record)
	ended := n.traceDecision(v, d)
	n.recordEvents(ctx, v, d)
	n.publisher.change.recordDecision(v, d, n.tasks.LastOutcome)
	last := n.tasks.Current
	outcome, again := n.executeDecision(ctx, v, d)
	if t := n.tasks.Current; t != nil && t != last {
		t.cause = d.Detail
	}
	n.server.SetLoopIdle(isIdle(d) && outcome == "" && n.store.ReadErr == nil && n.tasks.Current == nil)
	n.requests.failRestartIfTimedOut(d, v.Preparation.Request == policy.RequestRestart && v.Preparation.Running())
	n.store.Tracker.SaveInBackground(ctx)
	if n.report.Load().Paused != n.config.Pause { // A client that has waited for the member key may read the status next.
		n.report.update(func(r *api.Report) { r.Paused = n.config.Pause })
	}
	// A new promotion task waits for this cycle to end. Publishing would prolong the outage, so it is left to the next
	// cycle.
	if t := n.tasks.Current; !n.store.JustAcquired && (t == nil || t == last || t.kind != policy.TaskPromote) {
		n.publishMemberState(ctx, v)
	}
	n.stateDir.StartProbeIfDue(n.config.LoopWait * 9 / 10)
	n.disks.startProbeIfDue(n.config.LoopWait * 9 / 10)
	n.publishReport(v, d)
	n.probeMonitor.retryFailedIfDue(ctx, n.prober.runProbes)
	n.monitor.evaluateIfDue(ctx)
	n.report.recordDecision(recording.NewInput(v, rules), d, outcome, began, date, ended)
	return d, again
}

// isDestructive reports whether a decision irreversibly replaces data. Such a decision is carried out only if a second
// observation confirms it.
func isDestructive(d policy.Decision) bool {
	return slices.ContainsFunc(d.Actions, func(a policy.Action) bool {
		switch a.(type) {
		case policy.Clone, policy.Rewind:
			return true
		}
		return false
	})
}

// onlyRenewsOrWaits reports whether a decision does nothing except possibly renew the lease. Such a decision may be
// based on cached DCS data, because a renewal fails if the lease record has changed.
func onlyRenewsOrWaits(d policy.Decision) bool {
	return !d.RequestVotes && !slices.ContainsFunc(d.Actions, func(a policy.Action) bool {
		r, renews := a.(policy.Renew)
		return !renews || r.Announce.ID != ""
	})
}

// isIdle reports whether a decision is that of a healthy member with nothing to do.
func isIdle(d policy.Decision) bool { return d.Service.IsSteady() && onlyRenewsOrWaits(d) }

// waitForEvent blocks until a loop event arrives or wake has passed. It returns false if StopTimeout has expired.
func (n *Node) waitForEvent(ctx context.Context, wake time.Duration, busyCycles int) bool {
	n.store.ForceReadNextCycle()
	eventCount := 0
	if busyCycles > 0 {
		// A cycle that changed something is followed by another immediately. A long run of them is throttled, so that
		// no DCS response can cause a busy loop.
		eventCount, wake = 1, 0
		if busyCycles > 4 {
			wake = min(time.Duration(busyCycles)*10*time.Millisecond, 500*time.Millisecond)
		}
	}
	if wake > 0 || busyCycles == 0 {
		wake = max(wake, 5*time.Millisecond)
		if n.stopping {
			wake = min(wake, max(n.stopDeadline()-n.host.Now(), 0))
		}
		if !n.host.Await(ctx, wake, n.inbox.HasPending) {
			eventCount++
		}
	}
	if eventCount += n.inbox.Drain(); eventCount != 1 {
		n.store.ForceReadNextCycle()
	}
	return !n.stopping || n.host.Now() < n.stopDeadline()
}

func (n *Node) stopDeadline() time.Duration {
	return n.stopRequestedAt + n.cfg.StopTimeout + n.stopExtension
}

// exitReason describes why Run returns.
func (n *Node) exitReason(err error) string {
	switch {
	case err != nil:
		return err.Error()
	case n.detaching:
		return "the agent detached for a restart and left PostgreSQL running"
	}
	return "the agent was asked to stop"
}
