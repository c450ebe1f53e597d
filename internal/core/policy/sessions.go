package policy

import (
	"fmt"
	"slices"
	"time"
)

// A server can keep its sessions, including the agent's, and still start no new ones. The agent therefore opens a session
// every few seconds. The rules in this file act on a failure that lasts: a leader hands over to a member whose own probe
// passes, and otherwise a server is restarted if that is known to help.
//
// Safety: both are the actions of a requested switchover and restart, under the same conditions. The primary is shut down
// before the lease is released, and its successor needs all of its WAL. If the shutdown is not clean, the lease is kept and
// the server recovers in place. A wrong result of a probe can therefore cost an interruption, but no commit.

const (
	// leaderSessionTimeout is how long new sessions must fail on the leader before it acts.
	leaderSessionTimeout = 40 * time.Second
	// hungLeaderSessionTimeout applies if the agent's own session hangs too. Clients' sessions then probably hang as well.
	hungLeaderSessionTimeout = 10 * time.Second
	// standbySessionTimeout is shorter. If all members have the fault, as after the installation of a minor release, the
	// standbys are then restarted in time for the leader to hand over to one of them.
	standbySessionTimeout = 15 * time.Second
)

// Sessions is the result of the regular attempts to open a new session on the local server.
type Sessions struct {
	Probed bool // the last attempt had a result
	// Fault is why the attempts fail. It is empty if the cause lies in the workload, which would follow the leadership.
	Fault      Cause
	FailingFor time.Duration // how long Fault has applied
	AgentOnly  bool          // the server rejects the agent's account, and may still admit applications
	MayRestart bool          // a restart cures Fault, and has not been tried
}

// repairFailingSessions replaces d, the decision of a leader or follower, if new sessions have failed for too long. Any
// other work comes first.
func repairFailingSessions(v View, c Config, d Decision) Decision {
	s := v.Server.Sessions
	isOverdue := s.Fault.Applies() && s.FailingFor >= sessionTimeout(v, c)
	isAtRest := len(d.Actions) == 0 && v.Server.Process == ProcessRunning && !v.Server.Starting
	if !isOverdue || !isAtRest || isInPlannedOperation(v) {
		return d
	}
	why := fmt.Sprintf("new sessions have failed for %v (%s)", s.FailingFor.Round(time.Second), s.Fault)
	// A handover that has just failed would probably fail again, so a restart gets its turn.
	prefersRestart := s.MayRestart && v.LastTask.HasFailed(TaskDemote)
	if v.Lease.Open && !prefersRestart {
		hasLeaderRole := runsPrimary(v) || isStandbyClusterReplica(v)
		if !v.Lease.IsHeldByThisNode() || !hasLeaderRole {
			return d
		}
		if !PeersPolledRecently(v) {
			d.PollPeers = true
			return d
		}
		if action, to := handOverToWorkingMember(v, c); action != nil {
			handover := Decision{Reason: ReasonSessionsFail, Detail: why + "; switching over to " + to}
			return StartTaskUnlessBackingOff(v, TaskDemote, handover, action)
		}
	}
	if restart := restartOrRefuse(v, c, Restart{}, why+"; restarting PostgreSQL"); s.MayRestart && HasAction[Restart](restart) {
		restart.Reason = ReasonSessionsFail
		return restart
	}
	return d
}

// sessionTimeout returns how long new sessions may fail. A rejected agent waits longer, because applications are being served,
// and an operator may be changing its password on one member after another.
func sessionTimeout(v View, c Config) time.Duration {
	switch {
	case v.Server.Sessions.AgentOnly:
		return max(c.Dynamic.PrimaryStartTimeout, leaderSessionTimeout)
	case v.Lease.Open && !v.Server.Responsive && !v.Server.LockedOut.Applies() && v.Server.DownFor >= hungLeaderSessionTimeout:
		return hungLeaderSessionTimeout
	case v.Lease.Open:
		return leaderSessionTimeout
	}
	return standbySessionTimeout
}

// isInPlannedOperation reports whether an operator's request relies on the members keeping their roles and their servers.
func isInPlannedOperation(v View) bool {
	isRequested := HasDueFailoverRequest(v) || v.Restart != nil || v.Reinit != nil
	return v.plannedStatus().InvolvesAllMembers || isRequested || v.Preparation.Running()
}

// handOverToWorkingMember returns the action that hands over to the best member whose own probe passes, and that member.
// The action is nil if there is none.
func handOverToWorkingMember(v View, c Config) (_ Action, to string) {
	all := slices.DeleteFunc(EvaluateCandidates(v, c), func(p Candidate) bool { return !p.SessionsWork })
	best := bestCandidate(all)
	if mayHandOver(v, best) {
		return handOverAction(v, best), best.Name
	}
	// Without a session, the agent cannot see the WAL senders, and relies on the standby's word. If that is wrong, no
	// member gets all of the WAL, and this one resumes.
	if !v.Server.Responsive && best.Eligible && best.Streaming {
		return Demote{Target: best.Name, Force: true}, best.Name
	}
	return nil, ""
}
