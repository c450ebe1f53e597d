package agent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/fencing"
	"github.com/pgregent/pgregent/internal/agent/journal"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/core/recording"
	"github.com/pgregent/pgregent/internal/format/actionkind"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/sys/logqueue"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// report holds the node's published status and recent decisions, which any goroutine may read.
type report struct {
	component.Env

	current       atomic.Pointer[api.Report]
	replaced      chan struct{}        // the channel Replaced of current
	task          atomic.Pointer[task] // the task that the published status names, or nil
	proxies       api.ProxyRegistry
	announcements int // how many cutovers and preparations have been announced to proxies
	preparation   api.Preparation
	decisionRing
	lastDecision     policy.Decision
	decisionProblems decisionProblemReporter
	planned          plannedOperationTracker
}

// Load returns the published status.
func (r *report) Load() *api.Report { return r.current.Load() }

// Store publishes next, and wakes the readers that wait for a change.
func (r *report) Store(next *api.Report) {
	previous := r.replaced
	r.replaced = make(chan struct{})
	next.Replaced = r.replaced
	next.Proxies = &r.proxies
	r.current.Store(next)
	if previous != nil {
		close(previous)
	}
}

// update changes the published status immediately, without waiting for the end of the cycle.
func (r *report) update(f func(*api.Report)) {
	now := *r.Load()
	f(&now)
	r.Store(&now)
}

// setLeaderUnreachable publishes whether the leader's host is unreachable, and reports whether that has changed.
func (r *report) setLeaderUnreachable(unreachable bool) (changed bool) {
	if unreachable == r.Load().LeaderUnreachable {
		return false
	}
	r.update(func(now *api.Report) { now.LeaderUnreachable = unreachable })
	return true
}

// Report returns the node's latest status and decision. It never blocks.
func (n *Node) Report() *api.Report {
	r, t := n.report.Load(), n.report.task.Load()
	if t == nil || r.Task == "" || t.progress.Load() == r.Progress {
		return r
	}
	// A task advances between HA cycles, which may be loop_wait apart.
	current := *r
	current.Progress = t.progress.Load()
	return &current
}

// Decisions returns the most recent decision records, oldest first.
func (n *Node) Decisions() []api.DecisionRecord { return n.report.all() }

// onGrantsExtendedLease publishes a later deadline at once. The cycle may hang on the DCS until after the previous one, and health
// checks would fail meanwhile.
func (n *Node) onGrantsExtendedLease(until time.Time) {
	n.publisher.notifyLeaseDeadline(until)
	if r := n.report.Load(); r.IsLeader && until.After(r.LeaderUntil) {
		n.report.update(func(r *api.Report) { r.LeaderUntil = until })
	}
}

// publishReport publishes the status that the REST API serves.
func (n *Node) publishReport(v policy.View, d policy.Decision) {
	state, role := n.stateAndRole()
	s := n.server.Status
	n.lease.ReportDCSWriteFailures()
	n.problems.ReplaceForSource(component.SourceDCS, n.store.Client.Problems())
	n.problems.ReplaceForSource(component.SourceCallbacks, n.publisher.callbackProblems())
	n.config.ReportWarnings()
	n.problems.Set(problemcode.FenceDegraded, n.guard.UnfencedReason(), fencing.DegradedRemedy)
	n.guard.ReportCommitHold(n.config.CommitHold && n.config.SynchronousMode != "" && s.Responding)
	n.problems.Set(problemcode.LogBlocked, describeBlockedLogHandler(n.log),
		"check the log's disk or the program that reads it (in Go: the handler of Config.Log)")
	n.failsafe.ReportUnexpectedGrant()
	n.readLease.ReportProblem()
	n.reportSuspension()
	slots, archived := n.slots.PositionsToPublish()
	problems := n.problems.All()
	r := &api.Report{
		PgregentStatus: api.PgregentStatus{
			Instance: n.deps.Instance, Version: n.cfg.Version, Reason: string(d.Reason), Detail: d.Detail,
			Ineligible: cmp.Or(v.Self.Ineligible, v.Self.StepDown).String(),
			LastResort: !v.Self.Ineligible.Applies() && v.Self.StepDown.Applies(),
			Problems:   problemcode.Texts(problems), ProblemDetails: problems, Epoch: v.Lease.Epoch,
			Promotions: v.Server.Branch.Promotions, End: v.Server.Branch.End, WasPrimary: v.Server.WasPrimary,
			Replayed: s.Replayed, ReadySlots: v.Server.ReadySlots, ReplayingLocalWAL: s.Reading,
			Slots: slots, Archived: archived, Fence: n.guard.FenceStatus(),
		},
		Name: n.cfg.Name, Scope: n.cfg.Scope, Site: n.cfg.Site, Tags: n.config.Tags(),
		APIURL: n.cfg.APIURL, ConnURL: n.connURL(),
		State: state, Role: role, Server: s, ObservedAt: n.host.Date().Add(-n.server.StatusAge()),
		SystemID: n.store.Initialize.SystemID,
		Cluster:  n.store.Cluster, Snapshot: n.store.Snapshot, ClusterAt: n.store.ReadWallTime,
		ClusterFresh: n.store.HasRead && n.store.ReadErr == nil, StoreError: n.store.ReadErrorText(), TTL: n.config.TTL,
		LoopWait: n.config.LoopWait, MaxLag: n.config.MaximumLagOnFailover,
		Paused: n.config.Pause, FailsafeEnabled: n.config.FailsafeMode,
		Unlocked: n.store.Leader.Name == "", PendingRestart: s.PendingRestart, LoopAt: n.host.Date(),
		LeaseLeft: v.Lease.Remaining, Counters: maps.Clone(n.counters),
		Transitions: n.tracer.Transitions, Histograms: n.tracer.Histograms,
	}
	r.Undetermined, r.BootstrappedAt = !n.server.HasObservation(), n.report.Load().BootstrappedAt
	r.ConfigVersion, r.ProtectedGeneration = n.appliedSettingsVersions()
	r.CertificateExpiry = n.config.CertificateExpiry()
	n.lease.FillDCSWriteStatus(r)
	n.monitor.fillReport(r)
	n.probeMonitor.fillReport(r)
	n.comparer.fillReport(r)
	n.sessions.fillReport(r)
	r.LeaderUnreachable = v.Lease.HolderUnreachableFor > 0
	silence, silenceEndedAt := n.revocation.LongestSilence()
	r.LongestLeaderSilence, r.LongestLeaderSilenceAt = silence.Seconds(), silenceEndedAt
	r.Disqualified = d.Obstacle.Disqualifies()
	r.HasForeignData = d.Finding == policy.FindingForeign
	r.Suspended = n.publisher.isSuspended
	r.RolledBack = policy.IsRolledBack(v)
	r.DiskStalled = n.stateDir.Stalled()
	r.Superseded = n.lineage.Superseded
	r.ReceiveRate = n.server.ReceiveRate()
	r.LastCrash = n.server.LastCrash()
	r.Subscriptions = n.server.Subscriptions()
	r.Warmth = n.pageLoader.LatestResidency()
	r.ConsumerDelays = n.slots.UpdateConsumerBacklogAges()
	r.ReplayStall = n.replay.UpdateStall()
	r.LeaseRevision = n.store.Tracker.Lease.Revision()
	r.Lease = n.store.Tracker.Lease
	if record, _, ok, _ := n.lease.Record(); ok {
		r.Lease = record // The tracker learns of this node's release only with the next read.
	}
	// Clients are admitted only once PostgreSQL has reloaded pg_hba.conf.
	isAdmissionPending := n.report.Load().RejectsClients && !n.postgres.HadAppliedSettings(n.host.Now())
	r.RejectsClients = n.lineage.RejectClients || n.collations.rejectsClients() || isAdmissionPending
	r.MayMisreadIndexes = n.collations.mayMisreadIndexes()
	if v.Server.Disconnected {
		r.DisconnectedFrom = n.revocation.DisconnectedFrom
	}
	r.Failsafe = n.failsafe.Status(v.Failsafe)
	r.FailsafeActive = v.Failsafe.Extended && (v.Store.Failed || policy.RenewalOverdue(v)) || v.Failsafe.GrantedTo != ""
	if r.SystemID == "" {
		r.SystemID = s.Control.SystemID
	}
	if w := n.requests.ScheduledRestart; w != nil {
		at := w.RestartRequest
		r.ScheduledRestart = &at
	}
	if n.requests.PendingReinit != nil {
		r.Task = string(policy.RequestReinit)
	}
	r.Store = new(n.store.Stats())
	r.Preparation = n.report.preparation
	if t := n.tasks.Current; t != nil {
		r.Task, r.Progress = n.currentTaskName(), t.progress.Load()
		r.Cutover = t.cutover
		if t.kind == policy.TaskStartPrimary && d.Reason == policy.ReasonBusy {
			// The task's cause says why the leader recovers instead of failing over.
			r.Detail = cmp.Or(t.cause, r.Detail)
		}
	}
	r.Bootstrapping = n.isBootstrapping()
	// The lease may have been released during this cycle.
	if _, open := n.lease.LatestEpoch(); open && v.Lease.Open && v.Lease.Verdict == policy.OwnershipHeld && v.Lease.Remaining > 0 {
		// The cycle may have waited for the DCS or renewed the lease since v was built.
		r.IsLeader = true
		r.LeaderUntil = n.host.Date().Add(n.lease.View(n.host.Now()).Remaining)
		if n.config.Pause {
			r.LeaderUntil = n.host.Date().Add(time.Hour)
		}
		r.Writable = s.RunsAsPrimary() && !r.Bootstrapping
		if r.Writable { // Health checks wait only for the first start of a new cluster, and not during a later stop.
			r.BootstrappedAt = time.Time{}
		}
		r.Backups = n.cfg.BackupStatus
	}
	n.report.planned.update(r)
	n.report.task.Store(n.tasks.Current)
	n.report.Store(r)
}

// describeBlockedLogHandler describes a blocked log handler, or returns "".
func describeBlockedLogHandler(log *slog.Logger) string {
	if !logqueue.Stalled(log) {
		return ""
	}
	return "log output is blocked, so log records will be lost"
}

// currentTaskName returns the display name of the running task. All steps of a reinitialization share one name.
func (n *Node) currentTaskName() string {
	if k := n.tasks.Current.kind; n.requests.PendingReinit == nil || k != policy.TaskStop && k != policy.TaskClone {
		return string(k)
	}
	return string(policy.RequestReinit)
}

// equalIgnoringRenewals compares two lists of actions, ignoring renewals.
func equalIgnoringRenewals(a, b []policy.Action) bool {
	return slices.Equal(actionNamesWithoutRenewals(a), actionNamesWithoutRenewals(b))
}

func actionNamesWithoutRenewals(actions []policy.Action) []string {
	return slices.DeleteFunc(actionNames(actions), func(name string) bool { return name == (policy.Renew{}).String() })
}

func actionNames(as []policy.Action) []string {
	names := make([]string, 0, len(as))
	for _, a := range as {
		names = append(names, a.String())
	}
	return names
}

// recordDecision stores a decision record.
func (r *report) recordDecision(q recording.Input, d policy.Decision, failed string, began time.Duration, date time.Time,
	ended *api.Transition) {
	took := r.Host.Now() - began
	r.Counters.RecordOperation("loop_cycles_total", "loop_seconds_total", "", took, nil)
	record := api.DecisionRecord{
		At: date, Reason: string(d.Reason), Detail: d.Detail, Actions: actionNames(d.Actions),
		Outcome: failed, Duration: took, View: q.View, Transition: ended,
	}
	if q.Config != nil {
		record.Config = *q.Config
	}
	r.add(record, decisionRingSize(q.View.Server.Branch.History, q.View.Cluster.History))
}

// decisionRing holds the most recent decision records. Of consecutive identical ones it keeps only the last.
type decisionRing struct {
	mu      sync.Mutex
	records []api.DecisionRecord
}

// decisionRingSize returns the number of records to keep. Each holds its own copies of the members' timeline histories, so with a
// fixed number, every change of the leader would enlarge the agent and its response to GET /decisions.
func decisionRingSize(local wal.History, key cluster.History) int {
	const fewest, most, timelineBudget = 16, 200, 4000
	timelines := max(len(local.Switches), len(key.Lines), 1)
	return min(max(timelineBudget/timelines, fewest), most)
}

// add appends a record, and drops the oldest ones beyond size.
func (r *decisionRing) add(d api.DecisionRecord, size int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if k := len(r.records); k > 0 {
		last := r.records[k-1]
		if last.Reason == d.Reason && last.Outcome == d.Outcome &&
			slices.Equal(withoutLoneRenewal(last.Actions), withoutLoneRenewal(d.Actions)) {
			d.Transition = cmp.Or(d.Transition, last.Transition)
			r.records[k-1] = d
			return
		}
	}
	r.records = append(r.records, d)
	r.records = slices.Delete(r.records, 0, max(len(r.records)-size, 0))
}

// withoutLoneRenewal drops a lone renewal. A healthy leader renews in every other cycle, which would fill the ring
// within minutes.
func withoutLoneRenewal(actions []string) []string {
	if len(actions) == 1 && actions[0] == (policy.Renew{}).String() {
		return nil
	}
	return actions
}

func (r *decisionRing) all() []api.DecisionRecord {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.records)
}

// reportWaitingForDCS logs and reports that the node cannot start because the DCS is unavailable. The first HA cycle
// replaces the report.
func (r *report) reportWaitingForDCS(err error) {
	cause := component.OneLine(err.Error())
	r.Log.Warn("waiting for the DCS", "error", cause)
	problems := []problem.Problem{problem.Problem{
		Code:  problemcode.DCSUnreachable,
		Cause: "PostgreSQL is not started until the DCS responds: " + cause,
		Action: problem.Action{Before: "check the DCS servers, the network and the member's permissions, or ",
			Kind: actionkind.EditAndRestart, Object: "correct the DCS settings"},
	}.Worded(r.Self.Name, r.Self.Platform)}
	r.update(func(report *api.Report) {
		report.Detail = "waiting for the DCS"
		report.Undetermined = false // Health checks fail until the DCS responds, whatever PostgreSQL is doing.
		report.StoreError = cause
		report.Problems = problemcode.Texts(problems)
		report.ProblemDetails = problems
	})
}

// traceDecision passes a decision to the tracer, unless a task or preparation is running, which reports its own steps.
func (n *Node) traceDecision(v policy.View, d policy.Decision) *api.Transition {
	if n.tasks.Current != nil && !n.tasks.Current.hasReturned || v.Preparation.Running() {
		return nil
	}
	released := d.Reason == policy.ReasonAcquiring && v.Lease.Present && !v.Lease.Held
	op := n.tracer.RecordDecision(d.Reason, released, v.Lease.Epoch)
	if op != nil {
		n.counters[fmt.Sprintf("operations_total{operation=%q,result=%q}", op.Kind, op.Result)]++
	}
	return op
}

// recordEvents passes an HA cycle to the event log.
func (n *Node) recordEvents(ctx context.Context, v policy.View, d policy.Decision) {
	record, _, _, _ := n.lease.Record()
	n.eventLog.RecordCycle(ctx, journal.CycleSnapshot{
		View:           v,
		Config:         policy.Config{Dynamic: n.config.Dynamic},
		Decision:       d,
		LeaseRecord:    record,
		DCSUnreachable: n.store.IsUnreachable(),
		ExitReason:     n.server.ExitCause(),
		UnreadySlots:   n.slots.SlotsLostByPromotion(),
		Subscriptions:  api.SubscriptionNames(n.server.Subscriptions()),
		CommitsWait:    n.syncRep.CommitsAreBlocked(),
	})
}
