package forecast

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/planned"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// withAdvice returns a copy of outages with a time breakdown and advice based on the current state of the cluster.
func (s *clusterView) withAdvice(outages []incident.Outage) []incident.Outage {
	outages = slices.Clone(outages)
	for i := range outages {
		o := &outages[i]
		o.PhaseSummary, o.Advice = describePhases(*o), s.outageAdvice(*o)
		if o.Loss.Certain && o.Loss.Bytes > 0 {
			o.Advice += " To inspect the lost transactions, see /usr/share/doc/pgregent/docs/tasks/repair.md."
		}
		if len(o.Loss.Slots) > 0 {
			o.Advice = strings.TrimPrefix(o.Advice, adviceNoAction)
			o.Advice += " Resynchronize the consumers of " + strings.Join(o.Loss.Slots, ", ") + "."
		}
		if i == 0 && o.Kind == incident.KindFailover && s.Leader.Name != "" && s.leaderLossForecast.Leader != "" {
			o.Advice += " If the current leader fails: " + s.describeFailover() + "."
		}
	}
	return outages
}

const adviceNoAction = "No action is needed. "

// outageAdvice explains when such an outage recurs and what to do about it.
func (s *clusterView) outageAdvice(o incident.Outage) string {
	server := fmt.Sprintf("Check the end of the PostgreSQL log on %s. The outage can recur until the cause is fixed.", o.From)
	switch {
	case o.By != "":
		return fmt.Sprintf("Restore the DCS first, because failover is impossible without it. Then check %s.", o.From)
	case o.Kind == incident.KindRestore && o.Reason == eventlog.ReasonRestoring:
		return "`pgregent restore --in-place --undo` reverses the latest restore in place, and brings its discarded commits back."
	case o.Kind == incident.KindRestore:
		return "Take a new base backup, and initialize standby clusters and logical consumers again."
	case o.Kind == incident.KindVacancy && s.Config.StandbyCluster:
		return "No action is needed. This is a standby cluster, which does not accept writes."
	case o.Kind == incident.KindVacancy && s.statusOf(s.Leader.Name).Status.State == cluster.StateStarting:
		return fmt.Sprintf("%s is still the leader, and writes resume when its PostgreSQL has started. "+
			"primary_start_timeout (%v) limits the wait if another member can take over.", s.Leader.Name, s.Config.PrimaryStartTimeout)
	case o.Kind == incident.KindVacancy && s.statusOf(s.Leader.Name).Err == nil:
		// The forecast does not apply here, because it assumes that the leader's machine has failed.
		return fmt.Sprintf("%s holds the lease and its agent is running, so no other member takes over until it "+
			"releases the lease or fails to renew it.", s.Leader.Name)
	case o.Kind == incident.KindVacancy && s.leaderLossForecast.Leader != "":
		return adviceNoAction + describePendingPromotion(s.leaderLossForecast) + "."
	case o.Kind == incident.KindVacancy:
		return "No member can be promoted: " + s.leaderLossForecast.Why + "."
	}
	switch policy.Reason(o.Reason) {
	case policy.ReasonSwitchover, policy.ReasonRestartRequested:
		return adviceNoAction + "An operator requested this."
	case policy.ReasonRestoring:
		return "The restore in place did not take effect. If you still need it, fix the cause and run it again."
	case policy.ReasonStopping:
		return "The leader's agent was stopped. To stop the agent and leave PostgreSQL running, use `pgregent detach`."
	case policy.ReasonDeadline, policy.ReasonLeaseLost, policy.ReasonDCSUnreachable, policy.ReasonNoLease:
		text := fmt.Sprintf("The leader could not renew its lease. Check the connection from %s to the DCS, the "+
			"latency of the DCS, and whether the agent was down or stalled.", o.From)
		if !s.Config.FailsafeMode {
			text += " With failsafe_mode, the leader keeps running during a DCS outage if it can reach the other members."
		}
		return text
	case eventlog.ReasonShutDown, policy.ReasonForeignServer:
		return "Use `pgregent restart` instead of pg_ctl, or run `pgregent pause` before you stop or start PostgreSQL yourself."
	case policy.ReasonIneligibleLeader, policy.ReasonDataLost:
		return fmt.Sprintf("Fix the cause on %s, or the outage can recur.", o.From)
	case eventlog.ReasonCrashed, policy.ReasonStartFailed, policy.ReasonStartTimeout, policy.ReasonOrphans:
		return server
	case eventlog.ReasonLost, "":
		if o.Kind == incident.KindFailover {
			text := fmt.Sprintf("Find out why %s failed or became unreachable.", o.From)
			if s.Config.SynchronousMode == "" {
				text += " With `synchronous_mode: quorum`, failover is faster and loses no acknowledged commits."
			}
			return text + describeAvoidableDelays(o)
		}
		return ""
	}
	return "See " + o.Reason + " in /usr/share/doc/pgregent/docs/reference/reasons.md."
}

// describeAvoidableDelays describes the avoidable delays that prolonged an outage.
func describeAvoidableDelays(o incident.Outage) (text string) {
	took := map[string]time.Duration{} // A phase can occur more than once.
	for _, p := range o.Phases {
		took[p.Name] += time.Duration(p.Took)
	}
	if took[incident.PhasePaused] >= time.Second {
		text += " The failover was delayed because the cluster was paused. Run `pgregent resume` after maintenance."
	}
	if took[incident.PhaseStore] >= time.Second {
		text += " A DCS outage delayed the failover. Check the health of the DCS."
	}
	return text
}

// describePhases lists the activities of an outage that took noticeable time, in the order in which they began. An
// activity that was interrupted by another is listed once.
func describePhases(o incident.Outage) string {
	var activities, parts []string
	took := map[string]time.Duration{}
	for _, p := range o.Phases {
		activity := describePhase(p.Name, o)
		if !slices.Contains(activities, activity) {
			activities = append(activities, activity)
		}
		took[activity] += time.Duration(p.Took)
	}
	for _, activity := range activities {
		if took[activity] >= 50*time.Millisecond {
			parts = append(parts, fmt.Sprintf("%.1f s %s", took[activity].Seconds(), activity))
		}
	}
	return strings.Join(parts, ", ")
}

// describeWaitForOtherCandidate describes the time during which a member held the lease without a recorded term as the primary.
func describeWaitForOtherCandidate(o incident.Outage) string {
	for _, d := range o.Decisions {
		if policy.Reason(d.Reason) == policy.ReasonPromoteTimeout {
			return fmt.Sprintf("waiting for the promotion of %s, which stalled", d.Member)
		}
	}
	return "waiting for the lease or for another candidate"
}

// describePhase describes what happens during a phase.
func describePhase(phase string, o incident.Outage) string {
	if o.UnrecordedLeaders > 0 { // The lease that o.To waited for was not that of o.From.
		switch policy.Reason(phase) {
		case policy.ReasonWaitLease, policy.ReasonNotBest, policy.ReasonRepointing:
			return describeWaitForOtherCandidate(o)
		}
	}
	if o.Released || o.Kind == incident.KindSwitchover {
		switch policy.Reason(phase) {
		case incident.PhaseNotice, policy.ReasonNotStreaming, policy.ReasonWaitLease, policy.ReasonRepointing:
			return fmt.Sprintf("waiting for %s to stop and release the lease", o.From)
		case policy.ReasonNotBest:
			phase = string(policy.ReasonNoLeader)
		case policy.ReasonWaitTarget:
			return "waiting for the last WAL or the designated candidate"
		}
	}
	switch policy.Reason(phase) {
	case incident.PhaseStandby:
		return "waiting for a synchronous standby"
	case incident.PhaseNotice:
		if o.AtMost {
			return fmt.Sprintf("at most until %s detected the failure", o.To)
		}
		return fmt.Sprintf("until %s detected the failure", o.To)
	case incident.PhasePaused:
		return "while the cluster was paused"
	case incident.PhaseStore:
		return "while the DCS was unreachable"
	case policy.ReasonNotStreaming, policy.ReasonWaitLease, policy.ReasonWaitMembers, policy.ReasonNotBest, policy.ReasonRepointing,
		policy.ReasonFailsafeGranted:
		return fmt.Sprintf("waiting for the lease of %s to expire", o.From)
	case policy.ReasonRevoking, policy.Reason(policy.TaskDisconnect):
		return fmt.Sprintf("revoking the lease of %s", o.From)
	case policy.ReasonNoLeader:
		return "comparing WAL positions"
	case policy.ReasonWaitVotes:
		return "waiting for failsafe votes"
	case policy.ReasonWaitTarget:
		return "waiting for the requested candidate"
	case policy.ReasonAcquiring:
		return "acquiring the lease"
	case policy.ReasonPromoting, api.StepPromote:
		return "promoting PostgreSQL"
	case policy.ReasonRestarting, policy.ReasonStarting, policy.ReasonRejoining, api.StepStart, api.StepConfigure, api.StepAwaitConnections,
		policy.Reason(policy.TaskStartPrimary), policy.Reason(policy.TaskStartReplica):
		return "starting PostgreSQL"
	case api.StepStop, api.StepCheckpoint, api.StepDrain, api.StepBeforeStop, policy.ReasonDeadline, policy.ReasonFencing,
		policy.ReasonNoLease, policy.ReasonOrphans, policy.ReasonForeignServer, policy.Reason(policy.TaskFence),
		policy.Reason(policy.TaskDemote):
		return "stopping PostgreSQL"
	case policy.ReasonReleasing, api.StepRelease:
		return "releasing the lease"
	case policy.Reason(policy.TaskFindWALEnd):
		return "finding the end of the WAL"
	case policy.Reason(policy.TaskSendWAL):
		return "sending the last WAL to a standby"
	case policy.Reason(planned.TaskEndBranch):
		return "archiving the last WAL"
	case policy.ReasonRestoring, policy.Reason(planned.TaskInstallCopy):
		if o.Kind != incident.KindRestore {
			return "abandoning the restore"
		}
		return "installing the restored data"
	case policy.ReasonNotEligible:
		return fmt.Sprintf("until %s became eligible for promotion", o.To)
	case api.StepObserve:
		return "verifying that PostgreSQL accepts writes"
	}
	return "in phase " + phase
}
