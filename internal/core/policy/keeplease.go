package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/ancestry"
)

// addLeaseRenewal adds lease maintenance to any decision of the lease holder: the renewal and, while renewals fail,
// requests for failsafe grants. Every decision passes through here, so individual rules need not handle either.
//
// Safety: the renewal is the first action, and its failure ends the Decision, so nothing is done under a lease that
// could not be renewed. Grants are safe whether or not the DCS is reachable: a candidate needs the votes of the same
// members, and a member does not vote while its grant lasts (rules R12, R13).
func addLeaseRenewal(v View, c Config, d Decision) Decision {
	if !v.Lease.IsHeldByThisNode() || shouldSkipRenewal(v, c, d) {
		return d
	}
	every, unreachable := v.Lease.RenewEvery, v.Store.Failed && !v.Store.Refused
	switch {
	case unreachable:
	case v.Doubt.StateLost:
		// The DCS may have forgotten that the standbys have replaced this node, and a renewal would then reinstate it. The
		// standbys are asked first.
		d.PollPeers = true
		d.Wake = MinWakeInterval(d.Wake, LeaderlessCycleInterval)
		if v.Doubt.Remaining == 0 {
			return d // Grants would only keep a primary running whose commits hang.
		}
	case !v.Store.Known: // A restarted agent has the record from its guard, but does not know the other keys.
	case RenewalOverdue(v) && HasAction[Demote](d):
		// Demotion needs no renewal, and a DCS that rejects renewals must not block it.
	case renewalDue(v, c):
		// A DCS that rejects reads may still accept writes. Renewing without a read is safe, because the transaction
		// fails if the lease record or the leader key has changed (rule R1).
		d.Actions = append([]Action{Renew{}}, d.Actions...)
		d.Wake = MinWakeInterval(d.Wake, every)
	default:
		d.Wake = MinWakeInterval(d.Wake, max(every-v.Lease.SinceRenewal, 5*time.Millisecond))
	}
	if unreachable || RenewalOverdue(v) {
		// The synchronous standbys may have replaced this node before its lease has expired (rule R15). Its clients
		// then wait in vain until it stops. The other members can tell it what the DCS cannot.
		isReplaceable := !v.Store.Known || !WhyNoEarlyFailover(v.Cluster.Sync, c, v.Self.Name).Applies()
		isDue := func(p Peer) bool { return !p.Polled || p.Age >= dcsRetryInterval }
		d.PollPeers = d.PollPeers || isReplaceable && slices.ContainsFunc(v.Peers, isDue)
		return addFailsafeGrantRequest(v, c, d)
	}
	return d
}

// shouldSkipRenewal reports whether a decision is left unchanged because it gives up the lease, exits the agent, or
// already renews. Renewals are also skipped while the guard is unresponsive, unless a task may be keeping it busy: they
// could not extend its deadline and would only delay failover. That does not apply while the cluster is paused, when
// the guard has no deadline.
func shouldSkipRenewal(v View, c Config, d Decision) bool {
	guardUnresponsive := v.Server.Process == ProcessUnknown && v.Task.Kind == TaskNone
	onlyDelaysFailover := guardUnresponsive && !v.Store.Failed && !c.Dynamic.Pause
	if onlyDelaysFailover || v.Task.Kind == TaskFence || d.Exit {
		return true
	}
	return slices.ContainsFunc(d.Actions, func(a Action) bool {
		switch a.(type) {
		case Release, Fence, Renew, RenewingAction:
			return true
		}
		return false
	})
}

// renewalDue reports whether to renew now, because the interval has elapsed or there is something to publish.
func renewalDue(v View, c Config) bool {
	switch {
	case v.Lease.SinceRenewal >= v.Lease.RenewEvery*9/10:
		return true
	case v.Store.Failed:
		return false
	}
	standbyAwaitsRenewal := c.Dynamic.EarlyFailover && lostSyncStandbySinceRenewal(v)
	membersAwaitRenewal := standbyAwaitsRenewal || primaryStartUnpublished(v) || failoverRequestedSinceRenewal(v)
	historyIsOutdated := promotionUnpublished(v) || lineageUnpublished(v)
	recordIsOutdated := historyIsOutdated || v.Failsafe.ListPending || v.Lease.Restored || v.Lease.StandbyMarkInDoubt
	return membersAwaitRenewal || recordIsOutdated || v.Lease.PinOutdated
}

// failoverRequestedSinceRenewal reports whether a failover to another member was requested after the last renewal. If the
// leader failed before the next one, the candidate would conclude that the operator knew of the failure and accepted the
// loss of commits; see failoverOverridesChecks.
func failoverRequestedSinceRenewal(v View) bool {
	r := v.Cluster.Failover
	return r.IsFailoverTo(r.Candidate) && r.Candidate != v.Self.Name && v.RequestedFor < v.Lease.SinceRenewal
}

// RenewalOverdue reports whether this node holds the lease and its last successful renewal is significantly older than the
// renewal interval.
func RenewalOverdue(v View) bool {
	return v.Lease.Open && v.Lease.SinceRenewal >= v.Lease.RenewEvery*5/4
}

// promotionUnpublished reports whether the lease record does not yet describe this primary's promotion as it actually
// happened. Other members cannot compare timelines until it does, so this does not wait for the next regular renewal.
func promotionUnpublished(v View) bool {
	if v.Server.Role != RolePrimary {
		return false
	}
	return !ancestry.SameLineage(v.Lease.Metadata, ancestry.MetadataForPrimary(v.Lease.Metadata, v.Server.Branch))
}

// lineageUnpublished reports whether this node is a standby leader, and the lease record does not yet say so or lists
// other promotions than its WAL contains. Members compare their WAL with that record. If this node replaced its WAL
// with the remote cluster's first, the record could describe WAL that no member has, and would disqualify all of them.
func lineageUnpublished(v View) bool {
	meta := v.Lease.Metadata
	streamsFromRemote := v.Server.Streaming && v.Server.Upstream == RemoteUpstream
	receivesRemoteWAL := streamsFromRemote || v.Cluster.Config.Remote.Host == "" // Without a host, it uses the archive.
	current := ancestry.MetadataForStandbyLeader(meta, v.Server.Branch, receivesRemoteWAL)
	awaitsFirstPromotion := v.Server.RemoteData && (meta.StandbyLeader || meta.Promotion.ID == "")
	isStandbyLeader := !v.Server.MayAcceptWrites() && (v.Cluster.Config.StandbyCluster || awaitsFirstPromotion)
	isRecorded := meta.StandbyLeader && ancestry.SameLineage(meta, current)
	return isStandbyLeader && !isRecorded
}

// primaryStartUnpublished reports whether the local server began to accept writes after the last renewal. An immediate
// renewal wakes the members that are waiting to follow or clone it. Otherwise they would only notice at their next
// probe.
func primaryStartUnpublished(v View) bool {
	last := v.LastTask
	acceptsWrites := v.Server.Responsive && v.Server.Role == RolePrimary
	hasStarted := last.HasSucceeded(TaskPromote) || last.HasSucceeded(TaskStartPrimary) || last.HasSucceeded(TaskRestart)
	return acceptsWrites && hasStarted && last.Ago < v.Lease.SinceRenewal
}

// lostSyncStandbySinceRenewal reports whether a synchronous standby has disconnected since the last renewal. It may
// consider this node dead and wait for a renewal before it streams again (rule R15), which may be blocking all commits.
func lostSyncStandbySinceRenewal(v View) bool {
	return v.Cluster.Sync.Leader != "" && v.Server.SinceStandbyLost > 0 && v.Server.SinceStandbyLost < v.Lease.SinceRenewal
}

// grantRetryInterval is the time until the next round of grant requests after an unsuccessful one.
const grantRetryInterval = 200 * time.Millisecond

// ShouldRequestGrants reports whether a leader whose renewal has just failed should request failsafe grants.
func ShouldRequestGrants(v View, c Config) bool {
	return RenewalOverdue(v) && addFailsafeGrantRequest(v, c, Decision{}).RequestGrants
}

// addFailsafeGrantRequest keeps requesting failsafe grants while renewals fail, because the DCS is unreachable or
// rejects writes (for example, when it is full or read-only).
func addFailsafeGrantRequest(v View, c Config, d Decision) Decision {
	f := v.Failsafe
	if !c.Dynamic.FailsafeMode || len(f.List) == 0 || c.Dynamic.Pause {
		return d
	}
	if f.Suspended {
		d.Detail += "; failsafe grants are suspended while a member runs Patroni"
		return d
	}
	if hasFailedWithoutDCS(v, c) {
		d.PollPeers = d.PollPeers || !PeersPolledRecently(v)
		if other := memberThatReachesDCS(v, c); other != "" {
			d.Detail += "; letting the lease expire, because PostgreSQL does not run here and " + other + " reaches the DCS"
			return d
		}
	}
	pause := v.Lease.RenewEvery / 2
	if !f.Extended {
		pause = min(pause, grantRetryInterval)
	}
	d.RequestGrants = !f.RoundActive && (len(f.Granted) == 0 || f.SinceRound >= pause)
	d.Wake = MinWakeInterval(d.Wake, max(min(dcsRetryInterval, (v.Lease.Remaining-v.Self.FenceHeadStart)/3), 5*time.Millisecond))
	why := fmt.Sprintf("the DCS is reachable, but the lease has not been renewed for %v", roundForDisplay(v.Lease.SinceRenewal))
	if !v.Store.Known {
		why = "the DCS has been unreachable since the agent started"
	} else if v.Store.Failed {
		why = fmt.Sprintf("the DCS has been unreachable for %v", roundForDisplay(v.Store.SinceRead))
	}
	isRoutine := d.Service == ServicePrimary
	if isRoutine && f.Extended && len(f.Granted) > 0 {
		d.Service = ServicePrimaryUnsettled
	}
	// The rest only explains the situation. A reason that says more than "leader" or "DCS unreachable" is kept.
	switch {
	case len(f.Granted) == 0:
	case f.Extended && (isRoutine || d.Reason == ReasonDCSUnreachable):
		d.Reason, d.Detail = ReasonFailsafe, fmt.Sprintf("%s; this node remains the leader on failsafe grants from %s", why,
			strings.Join(f.Granted, ", "))
	case !f.Extended:
		if d.Reason != ReasonDCSUnreachable {
			d.Detail += "; " + why
		}
		d.Detail += fmt.Sprintf("; too few failsafe grants (%d of %d; granted: %s; missing: %s)", len(f.Granted), f.GrantsNeeded,
			strings.Join(f.Granted, ", "), strings.Join(f.NotGranted, ", "))
	}
	return d
}
