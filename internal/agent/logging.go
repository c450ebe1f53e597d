package agent

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/core/policy"
)

// decisionMessages holds the log message for each reason. A reason can cover several steps, so a message names the
// situation and leaves the step to the attributes.
var decisionMessages = map[policy.Reason]string{
	policy.ReasonLeader:            "running as leader",
	policy.ReasonStandbyLeader:     "running as standby leader",
	policy.ReasonFollower:          "running as replica",
	policy.ReasonBusy:              "waiting for task to finish",
	policy.ReasonPromoting:         "promoting PostgreSQL",
	policy.ReasonPromoteTimeout:    "promotion timed out",
	policy.ReasonRestarting:        "PostgreSQL is stopped on the leader; starting it",
	policy.ReasonCrashFailover:     "PostgreSQL crashed on the leader; choosing between recovery and failover",
	policy.ReasonStarting:          "PostgreSQL is starting",
	policy.ReasonStartTimeout:      "PostgreSQL is unavailable for longer than primary_start_timeout",
	policy.ReasonStartFailed:       "PostgreSQL failed to start",
	policy.ReasonUnresponsive:      "PostgreSQL is not responding",
	policy.ReasonSessionsFail:      "PostgreSQL cannot start sessions",
	policy.ReasonIneligibleLeader:  "leader is ineligible and must step down",
	policy.ReasonSwitchover:        "switchover in progress",
	policy.ReasonScheduled:         "switchover is scheduled",
	policy.ReasonRequestRefused:    "request cannot be carried out",
	policy.ReasonReleasing:         "releasing leader lease",
	policy.ReasonOrphanKey:         "deleting stale leader key",
	policy.ReasonLeaseLost:         "lost leader lease",
	policy.ReasonLeaseUnclear:      "waiting for the DCS to confirm the leader lease",
	policy.ReasonDeadline:          "leader lease could not be renewed before its deadline",
	policy.ReasonNoLease:           "PostgreSQL is running as primary without the leader lease",
	policy.ReasonOrphans:           "killing processes left by a dead postmaster",
	policy.ReasonFencing:           "fencing in progress",
	policy.ReasonDataLost:          "leader's data directory is empty or unusable",
	policy.ReasonDataProblem:       "cannot start or initialize the data directory",
	policy.ReasonDataIncomplete:    "waiting for an incomplete data directory",
	policy.ReasonForeignData:       "data directory belongs to another cluster",
	policy.ReasonForeignServer:     "PostgreSQL was started outside pgregent",
	policy.ReasonGuardUnresponsive: "guard is not responding",
	policy.ReasonRepointing:        "switching to new upstream",
	policy.ReasonNotStreaming:      "replica is not streaming",
	policy.ReasonRevoking:          "leader is unreachable; synchronous standbys are revoking its lease",
	policy.ReasonWALMissing:        "required WAL has been removed from the leader",
	policy.ReasonDiverged:          "local WAL has diverged from the leader's timeline",
	policy.ReasonRejoining:         "joining the cluster as replica",
	policy.ReasonCloning:           "creating replica",
	policy.ReasonRestartRequested:  "restarting PostgreSQL on request",
	policy.ReasonReinit:            "reinitializing replica on request",
	policy.ReasonParameters:        "restarting replica to raise parameters to the primary's values",
	policy.ReasonSlots:             "restarting replica to copy logical slots",
	policy.ReasonUpgrading:         "major upgrade in progress",
	policy.ReasonOldVersion:        "keeping PostgreSQL of the old version stopped",
	policy.ReasonRestoring:         "restore in place in progress",
	policy.ReasonNoLeader:          "no leader: evaluating candidates",
	policy.ReasonWaitMembers:       "no leader: waiting for members to confirm the lease record",
	policy.ReasonWaitLease:         "no leader: waiting for lease to expire",
	policy.ReasonWaitTarget:        "no leader: waiting for the designated candidate or a member with all WAL",
	policy.ReasonNotEligible:       "no leader: this member is not eligible",
	policy.ReasonRestored:          "restored backup is waiting for an operator",
	policy.ReasonRolledBack:        "data directory has lost flushed WAL",
	policy.ReasonAheadOfPrimary:    "standby is ahead of the primary",
	policy.ReasonNotBest:           "no leader: another member is a better candidate",
	policy.ReasonAcquiring:         "acquiring leader lease",
	policy.ReasonBootstrapRace:     "trying to bootstrap a new cluster",
	policy.ReasonBootstrapping:     "bootstrapping a new cluster",
	policy.ReasonWaitBootstrap:     "waiting for another member to bootstrap the cluster",
	policy.ReasonPaused:            "cluster is paused",
	policy.ReasonPausedLeader:      "running as leader of a paused cluster",
	policy.ReasonDCSUnreachable:    "waiting for the DCS to respond",
	policy.ReasonFailsafe:          "running as leader in failsafe mode",
	policy.ReasonFailsafeGranted:   "following a leader in failsafe mode",
	policy.ReasonWaitVotes:         "no leader: waiting for failsafe votes",
	policy.ReasonStopping:          "shutting down",
	policy.ReasonStopped:           "shutdown complete",
}

// logDecision logs a decision if its reason or actions differ from the previous one's.
func (r *report) logDecision(v policy.View, d policy.Decision) {
	previous := r.lastDecision
	r.lastDecision = d
	if d.Reason == previous.Reason && equalIgnoringRenewals(d.Actions, previous.Actions) {
		return
	}
	level, leader, detail := slog.LevelInfo, "", d.Detail
	switch d.Reason {
	case policy.ReasonBusy:
		level = slog.LevelDebug // The decision that started the task was logged.
	case policy.ReasonFollower:
		leader = v.Cluster.Leader.Name
	case policy.ReasonLeader:
		detail = ""
	}
	args := component.OmitEmptyAttrs("reason", string(d.Reason), "leader", leader, "detail", detail,
		"actions", strings.Join(actionNamesWithoutRenewals(d.Actions), ", "))
	if v.Lease.Open {
		args = append(args, "epoch", v.Lease.Epoch)
	}
	r.Log.Log(context.Background(), level, decisionMessages[d.Reason], args...)
}

// logActionError logs a failed action. Losing a compare-and-swap to another member is normal, except in a renewal.
func (n *Node) logActionError(ctx context.Context, a policy.Action, err error) {
	if _, renewal := a.(policy.Renew); errors.Is(err, dcs.ErrConflict) && !renewal {
		n.log.Info("another write to the DCS came first; deciding again", "action", a.String(), "error", err)
		return
	}
	n.log.Log(ctx, n.logLimiter.Level(a.String()+err.Error(), n.host.Now()), "action failed", "action", a.String(), "error", err)
}

// taskMessages holds the log message for each task whose success is of interest to an operator.
var taskMessages = map[policy.TaskKind]string{
	policy.TaskInitdb:       "initialized data directory",
	policy.TaskClone:        "cloned data directory",
	policy.TaskRewind:       "data directory is ready to rejoin", // taskSuccessMessage may replace this
	policy.TaskStartPrimary: "started PostgreSQL as primary",
	policy.TaskStartReplica: "started PostgreSQL as standby",
	policy.TaskPromote:      "promoted PostgreSQL",
	policy.TaskDemote:       "stopped primary",
	policy.TaskFence:        "fenced PostgreSQL",
	policy.TaskStop:         "stopped PostgreSQL",
	policy.TaskRestart:      "restarted PostgreSQL",
}

// The last steps that the Controller of package local reports for a rewind, as values of postgres.Progress.Method.
const (
	stepPgRewind   = "pg_rewind"
	stepBaseBackup = "basebackup"
)

// taskSuccessMessage returns the log message for a task that has succeeded, or "". A rewind may have run pg_rewind, taken
// a base backup, or found nothing to do, so its message depends on the last step that it reported.
func taskSuccessMessage(t *task) string {
	if p := t.progress.Load(); p != nil && t.kind == policy.TaskRewind {
		switch p.Method {
		case stepPgRewind:
			return "rewound data directory"
		case stepBaseBackup:
			return "replaced data directory with a base backup"
		}
	}
	return taskMessages[t.kind]
}

// taskAttrs returns the log attributes of a task, beginning with its kind.
func taskAttrs(t *task) []any {
	role := "upstream"
	switch t.kind {
	case policy.TaskClone, policy.TaskRewind:
		role = "source"
	case policy.TaskDemote:
		role = "candidate"
	}
	return component.OmitEmptyAttrs("task", string(t.kind), role, t.member)
}

func (t *tasks) logTaskStart(started *task) {
	if taskMessages[started.kind] == "" {
		t.Log.Debug("task started", taskAttrs(started)...)
		return
	}
	t.Log.Info("task started", taskAttrs(started)...)
}

func (t *tasks) logTaskResult(ended *task, took time.Duration, err error) {
	args := append(taskAttrs(ended), "duration", took.Round(time.Millisecond))
	switch message := taskSuccessMessage(ended); {
	case errors.Is(err, context.Canceled):
		t.Log.Info("task canceled", append(args, "error", err)...)
	case err != nil:
		t.Log.Warn("task failed", append(args, "error", err)...)
	case message != "":
		t.Log.Info(message, args[2:]...)
	default:
		t.Log.Debug("task completed", args...)
	}
}
