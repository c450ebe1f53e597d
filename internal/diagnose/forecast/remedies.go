package forecast

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/format/actionkind"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/problem"
)

// Remedy is one thing that an operator can do.
type Remedy struct {
	Action problem.Action // zero if no kind of action fits
	Member string         // the member that Action concerns, or a list of members
	Text   string         // the whole remedy, worded for the members' platform
}

func newRemedy(a problem.Action, member string, on problem.Platform) Remedy {
	return Remedy{Action: a, Member: member, Text: a.Text(member, on)}
}

// remedy words an action for the named members. One that is down has no key, and presumably runs on the platform of the others.
func (s *scenario) remedy(a problem.Action, names ...string) Remedy {
	platform := problem.Machine
	for _, m := range s.Members {
		platform = cmp.Or(platform, m.Platform)
	}
	return newRemedy(a, strings.Join(names, " and "), platform)
}

// Remedies returns alternative operator actions for a cluster that cannot elect a leader now, or whose commits block now.
// They follow from the obstacle, and those that can lose commits come last. It returns nil if writes continue or resume
// without an operator, or if no remedy is known. snap and statuses are as for WhatIf. dcsDown reports that the DCS is
// unreachable, and that snap is its last known content.
func Remedies(snap dcs.Snapshot, statuses []api.PollResult, dcsDown bool) (all []Remedy) {
	var lost []string
	if dcsDown {
		lost = []string{health.LostDCS}
	}
	s := newScenario(snap, statuses, lost)
	f := s.forecast()
	if f.BrokenLinks != "" {
		all = append(all, Remedy{Text: BrokenLinkRemedy(f)})
	}
	leader, hasLeader := s.survivor(f.Leader)
	switch {
	case f.Writes || f.Interrupted || hasLeader && s.Config.StandbyCluster:
		return nil
	case hasLeader && !s.predictCommitStall(leader).needsDCS:
		return append(all, s.strictModeRemedies(leader)...)
	case s.whyNoMajority() != "":
		return append(all, s.lostMajorityRemedies()...)
	case dcsDown:
		return append(all, s.remedy(problem.Action{Kind: actionkind.RestoreDCS}))
	case hasLeader || f.Reason == problemcode.DCSUnreachable:
		return append(all, Remedy{Text: remedyRepairDCS})
	}
	return append(all, s.electionRemedies()...)
}

const (
	remedyRepairDCS = "restore the members' read and write access to the DCS"
	remedyNoData    = "give a member its data directory back, because the DCS still describes a cluster that has data; if that is lost " +
		"on all members, see \"No member has data\" in /usr/share/doc/pgregent/docs/tasks/repair.md"
)

// BrokenLinkRemedy returns the remedy for the broken links that a forecast names, or "" if it names none.
func BrokenLinkRemedy(f health.Forecast) string {
	if f.BrokenLinks == "" {
		return ""
	}
	return "repair the network " + f.BrokenLinks
}

// ResumeReplayRemedy is the remedy for a member whose replay is delayed or paused.
func ResumeReplayRemedy(m cluster.Member) Remedy {
	a := problem.Action{Kind: actionkind.EditAndReload, Object: "remove recovery_min_apply_delay"}
	if m.ReplayPaused {
		a = problem.Action{Kind: actionkind.RunSQL, Object: "SELECT pg_wal_replay_resume()"}
	}
	return newRemedy(a, m.Name, m.Platform)
}

// strictModeRemedies returns the remedies for a leader whose commits block because it has no synchronous standby.
func (s *scenario) strictModeRemedies(leader member) (all []Remedy) {
	if missing := s.unreachableAmong(s.Sync.Standbys); len(missing) > 0 {
		all = append(all, s.remedy(problem.Action{Kind: actionkind.StartMember}, missing...))
	}
	if slices.ContainsFunc(s.survivors, func(m member) bool { return m.Probes.HasFailed(feature.ProbeReplication, leader.Member) }) {
		all = append(all, Remedy{Text: "repair the replication connections to " + leader.Member + ", which `pgregent check` reports"})
	}
	for _, name := range s.predictCommitStall(leader).heldStandbys {
		m, _ := s.Member(name)
		all = append(all, ResumeReplayRemedy(m))
	}
	if !s.canUseDCS(leader) { // The dynamic configuration cannot change.
		return append(all, Remedy{Text: remedyRepairDCS})
	}
	if mode, helps := s.relaxedCrossSiteMode(leader); helps {
		all = append(all, s.remedy(problem.Action{Kind: actionkind.Run, Object: "pgregent edit-config -s synchronous_cross_site=" + string(mode)}))
	}
	return append(all, s.remedy(problem.Action{Kind: actionkind.Run, Object: "pgregent edit-config -s synchronous_mode_strict=false",
		After: ", which allows commits that exist only on the primary"}))
}

// lostMajorityRemedies returns the ways to give the embedded DCS a majority again. There is none besides the repair of the
// network if enough voters are running: recovering the DCS on one side would leave the other side running.
func (s *scenario) lostMajorityRemedies() (all []Remedy) {
	var offline, failedEtcd []string
	lost, needed := s.lostVoters()
	for _, name := range lost {
		if m, _ := s.survivor(name); m.reportsFailedEtcd() {
			failedEtcd = append(failedEtcd, name)
		} else {
			offline = append(offline, name)
		}
	}
	start, repair := problem.Action{Kind: actionkind.StartMember}, "repair the embedded etcd on "+strings.Join(failedEtcd, " and ")
	switch {
	case needed <= 0:
		return nil
	case len(offline) >= needed:
		all = append(all, s.remedy(start, offline...))
	case len(failedEtcd) < needed:
		start.After = ", and " + repair
		all = append(all, s.remedy(start, offline...))
	}
	if len(failedEtcd) >= needed {
		all = append(all, Remedy{Text: repair})
	}
	return all
}

// electionRemedies returns the remedies for a cluster in which no member can acquire the lease.
func (s *scenario) electionRemedies() (all []Remedy) {
	if p := api.FindUnknownPrimaryProblem(s.Cluster, s.statuses...); p.Code != "" { // A failover would be refused.
		return []Remedy{{Action: p.Action, Text: p.Remedy}}
	}
	// These members may have the latest commits, or have votes that a candidate lacks.
	needed := append([]string{s.record.Holder, s.Sync.Leader}, s.Sync.Standbys...)
	if slices.ContainsFunc(s.survivors, func(m member) bool { return s.whyTooFewVotes(m, false) != "" }) {
		needed = append(needed, s.record.Members...)
	}
	missing, start := s.unreachableAmong(needed), problem.Action{Kind: actionkind.StartMember}
	// A lease that was renewed during a pause does not expire, so resuming the cluster does not suffice without its holder.
	awaitsHolder := s.record.Paused && s.record.State == lease.StateHeld && slices.Contains(missing, s.record.Holder)
	if s.Config.Pause {
		if !awaitsHolder {
			return []Remedy{s.remedy(problem.Action{Kind: actionkind.Run, Object: "pgregent resume"})}
		}
		start.After = ", and run `pgregent resume`"
	}
	if len(missing) > 0 {
		all = append(all, s.remedy(start, missing...))
	}
	// A member that responds may have commits that a forced failover would discard, and can be repaired instead.
	for _, a := range s.statuses {
		switch m, hasKey := s.survivor(a.Member); {
		case a.Err != nil || !slices.Contains(needed, a.Member):
		case !hasKey || !s.canUseDCS(m):
			return append(all, Remedy{Text: remedyRepairDCS})
		case m.peer.End.LSN == 0 && m.hasData():
			return append(all, s.repairRemedy(m))
		}
	}
	if len(s.survivors) == 0 || slices.ContainsFunc(s.statuses, acceptsWrites) { // A failover would add a second primary.
		return all
	}
	return append(all, s.takeoverRemedy(missing))
}

func (m member) hasData() bool { return m.Status.Role != cluster.RoleUninitialized }

// repairRemedy is the remedy for a member that responds but cannot serve.
func (s *scenario) repairRemedy(m member) Remedy {
	p := s.promotionObstacle(m).Worded(m.Member, m.key.Platform)
	return Remedy{Action: p.Action, Member: m.Member,
		Text: cmp.Or(p.Remedy, "repair "+m.Member+"; its findings and its PostgreSQL log show what is wrong")}
}

// takeoverRemedy returns how the member with the most WAL can become the leader without the missing members. It names no
// other member, because that would discard WAL without need.
func (s *scenario) takeoverRemedy(missing []string) Remedy {
	canBeForced := func(c candidate) bool {
		isUnfit := c.peer.Ineligible && !c.agent.LastResort
		// The failover itself starts a server that has crashed, unless starts are known to fail.
		onlyNeedsStart := !c.peer.Running && api.FindProblem(problemcode.PostgresNotRunning, c.PollResult).Code == ""
		wouldFail := !onlyNeedsStart && s.promotionObstacle(c.member).Code != ""
		return c.peer.End.LSN != 0 && !isUnfit && s.canUseDCS(c.member) && !wouldFail
	}
	all, _ := s.elect()
	// A failover refuses a member that is tagged nofailover, which passes its WAL to the candidate instead.
	isTagged := func(c candidate) bool { return c.peer.Tags.NoFailover() }
	if untagged := slices.DeleteFunc(slices.Clone(all), isTagged); slices.ContainsFunc(untagged, canBeForced) {
		all = untagged
	}
	best := slices.MaxFunc(all, func(a, b candidate) int {
		return cmp.Or(a.peer.End.Compare(b.peer.End), policy.CompareTrueLast(canBeForced(a), canBeForced(b)))
	})
	switch hasData := slices.ContainsFunc(s.survivors, member.hasData); {
	case !s.canUseDCS(best.member):
		return Remedy{Text: remedyRepairDCS}
	case !hasData && !s.Initialize.Present:
		return Remedy{Text: "if the cluster is new, give a member's configuration a bootstrap section; otherwise give a member its data back"}
	case !hasData && (!s.Initialize.Valid() || s.Config.StandbyCluster): // A bootstrap stores the configuration only at its end.
		return Remedy{Text: "wait until a member has created or cloned the data, or correct the error that it reports; a standby cluster " +
			"needs the CA and the passwords of the remote one, which `pgregent init --secrets` copies"}
	case !hasData:
		return Remedy{Text: remedyNoData}
	case !canBeForced(best):
		return s.repairRemedy(best.member)
	case isTagged(best):
		return Remedy{Member: best.Member, Text: "remove the tag nofailover from the configuration of " + best.Member + ", and run " +
			"`pgregent reload`"}
	}
	a := problem.Action{Kind: actionkind.Run, Object: "pgregent failover --candidate " + best.Member + " --force --accept-data-loss",
		After: " to force a failover to " + best.Member + ", which discards any WAL that no running member has"}
	if best.key.CollationMismatch != "" {
		a.Object += " --allow-collation-change"
		a.After += ", and then REINDEX DATABASE in every database"
	}
	if s.whyTooFewVotes(best.member, false) != "" { // A forced failover needs the votes too.
		failover := a
		a = problem.Action{Kind: actionkind.Run, Object: "pgregent edit-config --force -s failsafe_mode=false"}
		if !best.lacksOnlyVotes {
			a.After = ", and " + s.remedy(failover).Text
		}
	}
	if len(missing) > 0 {
		a.Before = "only if " + strings.Join(missing, " and ") + " cannot return and PostgreSQL is not running there, "
	}
	return s.remedy(a)
}
