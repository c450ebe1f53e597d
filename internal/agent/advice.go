package agent

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/policy"
)

// withAdvice returns a copy of outages with a time breakdown and advice based on the current state of the cluster.
func (s *clusterView) withAdvice(outages []events.Outage) []events.Outage {
	outages = slices.Clone(outages)
	for i := range outages {
		o := &outages[i]
		o.Spent, o.Advice = describePhases(*o), s.advice(*o)
		if o.Loss.Certain && o.Loss.Bytes > 0 {
			o.Advice += "; how to look at what was lost: docs/tasks/repair.md"
		}
		if i == 0 && o.Kind == events.KindFailover && s.Leader.Name != "" && s.next.Leader != "" {
			o.Advice += "; a leader that is lost now is " + s.replacement()
		}
	}
	return outages
}

// advice explains when such an outage recurs and what to do about it.
func (s *clusterView) advice(o events.Outage) string {
	server := fmt.Sprintf("it may happen again until that is put right: see the last lines of PostgreSQL's log on %s", o.From)
	switch {
	case o.By != "":
		return fmt.Sprintf("look at the store first: nobody takes over before it answers; then at what has become of %s", o.From)
	case o.Kind == events.KindVacancy && s.Config.StandbyCluster:
		return "nothing: this cluster follows another one, which takes the writes"
	case o.Kind == events.KindVacancy && s.next.Leader != "":
		return fmt.Sprintf("nothing: %s takes over within %v", s.next.Leader, s.next.Outage)
	case o.Kind == events.KindVacancy:
		return "nobody takes over: " + s.next.Why + describeRemedies(s.next)
	}
	switch policy.Reason(o.Reason) {
	case policy.ReasonSwitchover, policy.ReasonRestartRequested:
		return "nothing: it happens when somebody asks for it"
	case policy.ReasonStopping:
		return "nothing: it happens when the leader's agent is told to end; `pgregent detach` ends it alone, and PostgreSQL goes on"
	case policy.ReasonDeadline, policy.ReasonLeaseLost, policy.ReasonDCSUnreachable, policy.ReasonNoLease:
		text := fmt.Sprintf("it happens when the leader cannot renew its lease: see whether %s reaches the store, and how fast that answers", o.From)
		if !s.Config.FailsafeMode {
			text += "; with failsafe_mode a leader goes on without the store while the other members answer"
		}
		return text
	case policy.ReasonIneligibleLeader, policy.ReasonDataLost, policy.ReasonForeignServer:
		return fmt.Sprintf("it may happen again until that is put right on %s", o.From)
	case events.ReasonCrashed, policy.ReasonStartFailed, policy.ReasonStartTimeout, policy.ReasonOrphans:
		return server
	case events.ReasonLost, "":
		if o.Kind == events.KindFailover {
			text := fmt.Sprintf("it happens when a leader's machine is lost, or cut off: find out what ended %s", o.From)
			if s.Config.SynchronousMode == "" {
				text += "; with `synchronous_mode: quorum` no commit that was acknowledged is lost then, and another member leads sooner"
			}
			return text + describeDelays(o)
		}
		return ""
	}
	return "see " + o.Reason + " in docs/reference/reasons.md"
}

// describeDelays describes the avoidable delays that prolonged an outage.
func describeDelays(o events.Outage) (text string) {
	for _, p := range o.Phases {
		switch {
		case time.Duration(p.Took) < time.Second:
		case p.Name == events.PhaseStore:
			text += "; nobody takes over while the store does not answer: find out what was wrong with it"
		case p.Name == events.PhasePaused:
			text += "; nobody takes over while the cluster is paused: `pgregent resume` ends that"
		}
	}
	return text
}

// describeRemedies formats the remedies of a forecast.
func describeRemedies(f Forecast) string {
	if len(f.Remedies) == 0 {
		return ""
	}
	return "; what would help: " + strings.Join(f.Remedies, "; or ")
}

// describePhases lists the phases of an outage that took noticeable time, in order.
func describePhases(o events.Outage) string {
	var parts []string
	took, doing := time.Duration(0), ""
	tell := func() {
		if took >= 50*time.Millisecond {
			parts = append(parts, fmt.Sprintf("%.1f s %s", took.Seconds(), doing))
		}
	}
	for _, p := range o.Phases {
		if what := describePhase(p.Name, o); what != doing {
			tell()
			took, doing = 0, what
		}
		took += time.Duration(p.Took)
	}
	tell()
	return strings.Join(parts, ", ")
}

// describePhase describes what happens during a phase.
func describePhase(phase string, o events.Outage) string {
	switch policy.Reason(phase) {
	case events.PhaseNotice:
		return fmt.Sprintf("until %s noticed", o.To)
	case events.PhasePaused:
		return "while the cluster was paused"
	case events.PhaseStore:
		return "while the store did not answer"
	case policy.ReasonNotStreaming, policy.ReasonWaitLease, policy.ReasonNotBest, policy.ReasonRepointing,
		policy.ReasonFailsafeGranted:
		return fmt.Sprintf("until the lease of %s had run out", o.From)
	case policy.ReasonRevoking:
		return fmt.Sprintf("until the standbys of %s agreed that it is lost", o.From)
	case policy.ReasonNoLeader:
		return "asking who has the most WAL"
	case policy.ReasonWaitVotes:
		return "waiting for votes"
	case policy.ReasonWaitTarget:
		return "waiting for who was to lead"
	case policy.ReasonAcquiring:
		return "taking the lease"
	case policy.ReasonPromoting, stepPromote:
		return "promoting PostgreSQL"
	case policy.ReasonRestarting, policy.ReasonStarting, policy.ReasonRejoining, stepStart, stepConfigure, stepAccept,
		policy.Reason(policy.TaskStartPrimary), policy.Reason(policy.TaskStartReplica):
		return "starting PostgreSQL"
	case stepStop, stepCheckpoint, stepRest, stepBeforeStop, policy.ReasonDeadline, policy.ReasonFencing,
		policy.ReasonNoLease, policy.ReasonOrphans, policy.ReasonForeignServer, policy.Reason(policy.TaskFence),
		policy.Reason(policy.TaskDemote):
		return "stopping PostgreSQL"
	case policy.ReasonReleasing, stepRelease:
		return "giving the lease back"
	case policy.Reason(policy.TaskFindWALEnd):
		return "finding out where the WAL ends"
	case policy.ReasonNotEligible:
		return fmt.Sprintf("until %s could lead", o.To)
	case stepObserve:
		return "looking whether it takes writes"
	}
	return "in the phase " + phase
}
