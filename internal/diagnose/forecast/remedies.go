package forecast

import (
	"slices"
	"strings"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// Remedies returns alternative operator actions for a cluster that cannot elect a leader now, or whose commits block now.
// It returns nil if writes continue or resume without an operator, or if no remedy is known. snap and statuses are as for
// WhatIf. dcsDown reports that the DCS is unreachable, and that snap is its last known content.
func Remedies(snap dcs.Snapshot, statuses []api.PollResult, dcsDown bool) (all []string) {
	var lost []string
	if dcsDown {
		lost = []string{health.LostDCS}
	}
	f, w, _ := simulateFailure(snap, statuses, lost)
	if f.Writes {
		return nil
	}
	if remedy := BrokenLinkRemedy(f); remedy != "" {
		all = append(all, remedy)
	}
	switch {
	case f.Leader != "":
		return append(all, w.predictCommitStall(f.Leader).remedies...)
	case w.winner != nil && w.winner.isRunning(): // It acquires the lease, but its promotion is expected to fail.
		return append(all, w.promotionObstacle(w.winner).Remedy)
	}
	return append(all, w.electionRemedies(snap, statuses)...)
}

// restoreMemberRemedy is the remedy for a failed member.
func restoreMemberRemedy(member string) string { return "bring " + member + " back online" }

// electionRemedies returns the operator actions that would give the cluster a leader. Each one is verified by a simulation,
// except for the return of unreachable members, whose state is unknown.
func (w *simulation) electionRemedies(snap dcs.Snapshot, statuses []api.PollResult) (all []string) {
	if w.lostMajorityReason != "" {
		return w.lostMajorityRemedies()
	}
	// While no member can be elected, the agents leave a stopped or crashed server down, and start it once they have the
	// lease. That is not a fault, and such a member may have the most WAL.
	electionBlocked := w.winner == nil && w.beforeFailure.Leader.Name == ""
	canServe := func(s *simMember) bool {
		isDown := s.Status.State == cluster.StateStopped || s.Status.State == cluster.StateCrashed
		return s.isRunning() || electionBlocked && isDown
	}
	try := func(text string, change func(*simulation)) (helps bool) {
		other := newSimulationWithDCSFailures(snap, statuses, nil)
		change(other)
		if next := other.run(); next != nil && canServe(next) {
			all, helps = append(all, text), true
		}
		return helps
	}
	if slices.ContainsFunc(w.survivors, func(s *simMember) bool { return s.dcsFailureReason != "" }) {
		if next := newSimulation(snap, withoutDCSFailures(statuses), w.failedMembers).run(); next != nil && next.isRunning() {
			all = append(all, remedyRepairDCS)
		}
	}
	if w.dcsFailureReason != "" {
		return all
	}
	if w.dcsDown { // Once the leader has stopped, nothing helps without the DCS.
		statuses = withoutDCSFailures(statuses)
		try(remedyRestoreDCS, func(*simulation) {})
		return all
	}
	resumed := func(o *simulation) { o.policyConfig.Dynamic.Pause = false }
	andResume := ""
	if w.policyConfig.Dynamic.Pause { // Nothing is started while the cluster is paused.
		try("resume the cluster (pgregent resume)", resumed)
		andResume = " and resume the cluster"
	}
	item, _ := snap.Item(lease.KeyLease)
	last, _ := lease.ParseRecord(item.Value)
	for _, name := range last.Members { // A member whose key has expired still has a vote.
		if _, known := w.beforeFailure.Member(name); !known {
			try(restoreMemberRemedy(name)+andResume, func(o *simulation) { resumed(o); o.voteOnlyMembers = append(o.voteOnlyMembers, name) })
		}
	}
	if missing := w.unreachableMembersWithLatestCommits(last.Holder); len(all) == 0 && len(missing) > 0 {
		all = append(all, restoreMemberRemedy(strings.Join(missing, " and "))+andResume)
	}
	turnFailsafeOff := "make sure that PostgreSQL is not running on " + last.Holder + ", then set failsafe_mode to false " +
		"(pgregent edit-config --force -s failsafe_mode=false)"
	withoutFailsafe := func(o *simulation) {
		o.policyConfig.Dynamic.FailsafeMode = false
		for _, s := range o.survivors {
			s.lease.SetFailsafe(false, 0)
		}
	}
	mayLackVotes := w.policyConfig.Dynamic.FailsafeMode && !try(turnFailsafeOff, withoutFailsafe)
	if p := api.FindUnknownPrimaryProblem(w.beforeFailure, statuses...); p.Code != "" { // A failover would be refused.
		return []string{p.Remedy}
	}
	mostWALFirst := slices.Clone(w.survivors)
	slices.SortStableFunc(mostWALFirst, func(a, b *simMember) int { return b.peer.End.Compare(a.peer.End) })
	for _, s := range mostWALFirst {
		tryForcing := func(firstStep string, prepare func(*simulation)) bool {
			return try(firstStep+"force a failover to "+s.Member+", which discards any WAL that it has not received "+
				"(pgregent failover --candidate "+s.Member+" --force)", func(o *simulation) {
				prepare(o)
				o.failoverRequest = cluster.Failover{Candidate: s.Member}
			})
		}
		// A forced failover needs the votes too. A member with less WAL must not come first only because it can get them.
		if !tryForcing("", func(*simulation) {}) && mayLackVotes {
			tryForcing(turnFailsafeOff+", and ", withoutFailsafe)
		}
	}
	return all
}
