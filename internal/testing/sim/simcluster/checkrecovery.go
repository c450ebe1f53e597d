package simcluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/postgres"
)

// rollingRestartTimeout is how long a rolling restart may continue in a healthy cluster.
const rollingRestartTimeout = 3 * time.Minute

// runUntilHealthy checks L1: the cluster becomes healthy within the given time, and a rolling restart ends. After a breach,
// the cluster may need an operator for that.
func (s *Scenario) runUntilHealthy(a *arguments) {
	w, d := s.w, a.nextDuration()
	w.setHALoopsSuspended(false)
	hasRecovered := w.RunUntil(d, w.hasRecovered)
	if !hasRecovered && w.currentBreach() != "" {
		s.followRemedies(d)
		hasRecovered = w.hasRecovered()
	}
	if !hasRecovered && len(w.violations) == 0 {
		w.reportUnhealthy(d)
		return
	}
	if slices.ContainsFunc(w.Nodes(), (*Node).RunsPatroni) {
		return // A Patroni leader ignores the record of a rolling restart.
	}
	ended := func() bool { return !w.RollingRestart().Active() }
	if !ended() && !w.RunUntil(rollingRestartTimeout, ended) && len(w.violations) == 0 {
		w.reportViolation("L1", "the rolling restart has not ended: %+v", w.RollingRestart())
	}
}

// reportUnhealthy reports a violation of L1, unless no pgregent member could have acted.
func (w *World) reportUnhealthy(after time.Duration) {
	primary := w.soleLeader()
	isLossUnaccepted := primary == nil && w.oracle.areCommitsDestroyed
	details := w.lastDecisions()
	if w.currentBreach() != "" {
		// The operator accepts the loss, so only a cluster without any data may stay down. It has to be restored from a backup.
		// A wipe also destroys a directory that is being rewound from the wiped one.
		isLossUnaccepted = (isLossUnaccepted || w.currentBreach() == BreachWipe) && !slices.ContainsFunc(w.Nodes(), (*Node).hasData)
		details += fmt.Sprintf("%sthe operator has run: %q\n", w.describeFindings(), w.breach.remedies)
	}
	switch {
	case w.recordExemptionIf(exemptLastCopyDestroyed, isLossUnaccepted):
		w.logf(nil, "not healthy %v after the last fault, because no member has every commit", after)
	case w.recordExemptionIf(exemptPatroniStuck, w.isOnlyPatroniStuck(primary)):
		w.logf(nil, "not healthy %v after the last fault, which is allowed with Patroni members", after)
	case primary == nil:
		w.reportViolation("L1", "no leader %v after the last fault:\n%s%s", after, w.Status(), details)
	default:
		w.reportViolation("L1", "a member does not follow the leader %v after the last fault:\n%s%s", after, w.Status(), details)
	}
}

// isOnlyPatroniStuck reports whether the next step toward a healthy cluster is one that only Patroni members can take.
// primary is the sole leader, or nil.
func (w *World) isOnlyPatroniStuck(primary *Node) bool {
	if primary != nil {
		return !slices.ContainsFunc(w.nodes, func(n *Node) bool { return !n.isPatroni && n.failsToFollow(primary) })
	}
	se := w.store.sessions[w.store.item(lease.KeyLeader).Session]
	hasCandidate := slices.ContainsFunc(w.Nodes(), func(n *Node) bool { return !n.isPatroni && n.hasData() })
	hasPatroni := slices.ContainsFunc(w.Nodes(), (*Node).RunsPatroni)
	return se != nil && se.isPatroni || hasPatroni && !hasCandidate
}

func (n *Node) hasData() bool { return n.disk.dataState == postgres.DataReady }

// lastDecisions returns a line for each agent's last decision. It describes a violation of L1, and has no influence on
// whether that is reported.
func (w *World) lastDecisions() string {
	var b strings.Builder
	for _, n := range w.nodes {
		if a := n.agent; a != nil && a.node != nil {
			fmt.Fprintf(&b, "%s %s: %s\n", n.host, a.lastReason, a.lastDetail)
		}
	}
	return b.String()
}
