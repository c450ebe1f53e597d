package agent

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/logqueue"
	"github.com/pgregent/pgregent/problem"
)

// report holds the node's published status and recent decisions, which any goroutine may read.
type report struct {
	*common
	atomic.Pointer[api.Report]
	ring
	decision policy.Decision // the last one
	vacancy  vacancy
}

// change updates the published status before the cycle ends.
func (r *report) change(f func(*api.Report)) {
	now := *r.Load()
	f(&now)
	r.Store(&now)
}

// Report returns the node's latest status and decision. It never blocks.
func (n *Node) Report() *api.Report { return n.report.Load() }

// Decisions returns the most recent decision records, oldest first.
func (n *Node) Decisions() []api.DecisionRecord { return n.report.all() }

// sendReport publishes the status that the REST API serves.
func (n *Node) sendReport(v policy.View, d policy.Decision) {
	state, role := n.stateAndRole()
	s := n.server.Status
	n.lease.reportWrites()
	n.problems.replace(sourceDCS, fromTexts(n.store.Problems()))
	n.problems.replace(sourceCallbacks, fromTexts(n.publisher.problems()))
	n.showWarnings()
	n.problems.set(problem.LogBlocked, logProblem(n.log),
		"check the log's disk or the program that reads it (in Go: the handler of Config.Log)")
	n.failsafe.reportUnexpectedGrant(v.Failsafe)
	slots, archived := n.slots.positions()
	problems := n.problems.all()
	ineligible := cmp.Or(v.Self.Ineligible, policy.WhyUnlisted(v))
	r := &api.Report{
		PgregentStatus: api.PgregentStatus{
			Instance: n.deps.Instance, Version: n.cfg.Version, Reason: string(d.Reason), Detail: d.Detail,
			Ineligible: cmp.Or(ineligible, v.Self.StepDown), Yields: ineligible == "" && v.Self.StepDown != "",
			Problems: problem.Texts(problems), ProblemDetails: problems, Epoch: v.Lease.Epoch,
			Promotions: v.Server.Branch.Promotions, End: v.Server.Branch.End, WasPrimary: v.Server.WasPrimary,
			Replayed: s.Replayed, Reading: s.Reading, Slots: slots, Archived: archived, Fence: n.guard.fenceReport(),
		},
		Name: n.cfg.Name, Scope: n.cfg.Scope, Tags: n.cfg.Tags,
		State: state, Role: role, Server: s, ObservedAt: n.host.Date().Add(-n.server.age()),
		SystemID: n.store.Initialize.SystemID,
		Cluster:  n.store.Cluster, Snapshot: n.store.Snap, ClusterAt: n.store.Date,
		ClusterFresh: n.store.Seen && n.store.Err == nil, StoreError: n.store.errorText(), TTL: n.config.TTL,
		LoopWait: n.config.LoopWait, MaxLag: n.config.MaximumLagOnFailover,
		Paused: n.config.Pause, FailsafeEnabled: n.config.FailsafeMode,
		Unlocked: n.store.Leader.Name == "", PendingRestart: s.PendingRestart, LoopAt: n.host.Date(),
		LeaseLeft: v.Lease.Remaining, Counters: maps.Clone(n.counters),
		Operations: n.trace.Operations, Histograms: n.trace.Histograms,
	}
	r.CertificateExpiry = n.cfg.CertificateExpiry
	n.lease.describeWrites(r)
	r.MissesLeader, r.LeaderHeard = v.Lease.HolderUnreachableFor > 0, n.eventLog.lastContact(n.store.Leader.Name)
	r.RolledBack = policy.RolledBack(v)
	if v.Server.Disconnected {
		r.DisconnectedFrom = n.revocation.DisconnectedFrom
	}
	r.Failsafe = n.failsafe.status(v.Failsafe)
	r.FailsafeActive = v.Failsafe.Extended && (v.Store.Failed || policy.RenewalOverdue(v)) || v.Failsafe.GrantedTo != ""
	if r.SystemID == "" {
		r.SystemID = s.Control.SystemID
	}
	if w := n.requests.Scheduled; w != nil {
		at := w.RestartRequest
		r.ScheduledRestart = &at
	}
	if n.requests.Reinit != nil {
		r.Task = string(policy.RequestReinit)
	}
	r.Store = new(n.store.Stats())
	if n.tasks.Current != nil {
		r.Task, r.Progress = n.taskName(), n.tasks.Current.progress.Load()
	}
	// The lease may have been released during this cycle.
	if _, open := n.lease.Open(); open && v.Lease.Open && v.Lease.Verdict == policy.VerdictMine && v.Lease.Remaining > 0 {
		r.IsLeader, r.LeaderUntil = true, n.host.Date().Add(v.Lease.Remaining)
		if n.config.Pause {
			r.LeaderUntil = n.host.Date().Add(time.Hour)
		}
		r.Writable = s.RunsAsPrimary()
	}
	n.report.Store(r)
}

// logProblem describes a blocked log handler, or returns "".
func logProblem(log *slog.Logger) string {
	if !logqueue.Stalled(log) {
		return ""
	}
	return "log output is blocked, so log records will be lost"
}

// taskName returns the display name of the running task. All steps of a reinitialization share one name.
func (n *Node) taskName() string {
	if k := n.tasks.Current.kind; n.requests.Reinit == nil || k != policy.TaskStop && k != policy.TaskClone {
		return string(k)
	}
	return string(policy.RequestReinit)
}

// sameActions compares two lists of actions, ignoring renewals.
func sameActions(a, b []policy.Action) bool {
	return slices.Equal(withoutRenewals(a), withoutRenewals(b))
}

func withoutRenewals(actions []policy.Action) []string {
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
func (r *report) recordDecision(q policy.Input, d policy.Decision, failed string, began time.Duration, date time.Time,
	ended *api.Operation) {
	took := r.host.Now() - began
	r.counters.timed("loop_cycles_total", "loop_seconds_total", "", took, nil)
	record := api.DecisionRecord{
		At: date, Reason: string(d.Reason), Detail: d.Detail, Actions: actionNames(d.Actions),
		Outcome: failed, Duration: took, View: q.View, Operation: ended,
	}
	if q.Config != nil {
		record.Config = *q.Config
	}
	r.add(record)
}

// ring holds the most recent decision records. Of consecutive identical ones it keeps only the last.
type ring struct {
	mu      sync.Mutex
	records []api.DecisionRecord
}

const ringSize = 200

func (r *ring) add(d api.DecisionRecord) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if k := len(r.records); k > 0 {
		last := r.records[k-1]
		if last.Reason == d.Reason && last.Outcome == d.Outcome &&
			slices.Equal(notable(last.Actions), notable(d.Actions)) {
			d.Operation = cmp.Or(d.Operation, last.Operation)
			r.records[k-1] = d
			return
		}
	}
	if len(r.records) == ringSize {
		r.records = slices.Delete(r.records, 0, 1)
	}
	r.records = append(r.records, d)
}

// notable drops a lone renewal. A healthy leader renews in every other cycle, which would fill the ring within minutes.
func notable(actions []string) []string {
	if len(actions) == 1 && actions[0] == (policy.Renew{}).String() {
		return nil
	}
	return actions
}

func (r *ring) all() []api.DecisionRecord {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.records)
}

// reportRestore reports restored data that needs an operator's action.
func (n *Node) reportRestore(v policy.View, d policy.Decision) {
	r := v.Server.Restore
	switch {
	case d.Reason == policy.ReasonRestored:
		n.problems.set(problem.BackupRestored, d.Detail, "see docs/tasks/restore.md")
		n.problems.clear(problem.RecoveryFailed)
	case v.LastTask.Kind == policy.TaskStartReplica && v.LastTask.Failed != "" && r.Present && r.Prepared:
		n.problems.set(problem.RecoveryFailed, "recovery of the restored backup failed to start: "+v.LastTask.Failed,
			"check the PostgreSQL log, restore_command and the recovery target")
		n.problems.clear(problem.BackupRestored)
	case !r.Present || d.Reason == policy.ReasonAcquiring:
		n.problems.clear(problem.BackupRestored, problem.RecoveryFailed)
	}
}

// vacancy tracks since when the cluster has had no leader, and when that was last reported.
type vacancy struct {
	since, reportedAt time.Duration
	reason            policy.Reason
}

// reportNoLeader reports why this node does not take over once the cluster has had no leader for longer than a failover
// takes. An operator has to act then, and problems are the only place that shows the reasons of all members.
func (r *report) reportNoLeader(d policy.Decision, known, settled bool, ttl time.Duration) {
	now, vacant := r.host.Now(), &r.vacancy
	switch {
	case !known:
	case settled:
		*vacant = vacancy{}
		r.problems.clear(problem.NoLeader)
	case vacant.since == 0:
		vacant.since = now
	case now-vacant.since < 2*ttl, d.Reason != policy.ReasonNotEligible && d.Reason != policy.ReasonWaitVotes,
		// The numbers in the detail may change in every cycle.
		d.Reason == vacant.reason && now-vacant.reportedAt < repeatInterval:
	default:
		vacant.reason, vacant.reportedAt = d.Reason, now
		r.problems.set(problem.NoLeader, d.Detail, "run `pgregent explain`")
	}
}

// waitingForDCS logs and reports that the node cannot start because the DCS is unavailable. The first HA cycle
// replaces the report.
func (r *report) waitingForDCS(err error) {
	cause := strings.ReplaceAll(err.Error(), "\n", "; ")
	r.log.Warn("waiting for the DCS", "error", cause)
	problems := []problem.Problem{{
		Code:   problem.DCSUnreachable,
		Cause:  "PostgreSQL is not started until the DCS responds: " + cause,
		Remedy: "check the DCS servers and the network, or correct the DCS settings and restart the agent",
	}}
	r.change(func(report *api.Report) {
		report.Detail = "waiting for the DCS"
		report.StoreError = cause
		report.Problems = problem.Texts(problems)
		report.ProblemDetails = problems
	})
}
