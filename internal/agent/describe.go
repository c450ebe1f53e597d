package agent

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/cluster"
)

// This file formats the descriptions of a cluster for operators. Each one follows a label such as "Commits:".

// describeDurability describes which failures commits currently survive, according to the sync key, which never
// overstates that.
func describeDurability(c cluster.Cluster) string {
	d, key, leader := c.Config.Dynamic, c.Sync, c.Leader.Name
	parameters, _ := d.PostgreSQL["parameters"].(map[string]any)
	alone := "on " + leader + " alone when they are acknowledged, and the last ones may be lost with it: "
	const none = "no member can be a synchronous standby now"
	needed, here := len(key.Standbys)-key.Quorum, 0
	for _, m := range c.Members {
		if key.IsVoter(m.Name) && m.State == cluster.StateRunning {
			here++
		}
	}
	by := strings.Join(key.Standbys, ", ")
	if key.Quorum > 0 {
		by = fmt.Sprintf("%d of %s", needed, by)
	}
	switch {
	case leader == "":
		return "none are made, because nobody leads"
	case d.StandbyCluster:
		return "made in the cluster that this one follows"
	case d.SynchronousMode == "":
		return alone + "synchronous_mode is off"
	case !cluster.WaitsForStandbys(parameters["synchronous_commit"]):
		return alone + "synchronous_commit has them wait for nobody"
	case !strings.EqualFold(key.Leader, leader):
		return "not known yet what they survive: " + leader + " has not said who acknowledges them"
	case len(key.Standbys) == 0 && d.SynchronousModeStrict:
		return "waiting: " + none + ", and synchronous_mode_strict is on"
	case len(key.Standbys) == 0:
		return alone + none
	case here < needed:
		return "waiting: they need " + by + ", and not enough of these run"
	}
	mode := map[bool]string{true: "quorum", false: "synchronous"}[key.Quorum > 0]
	return fmt.Sprintf("each survives the loss of any %d of %d members (%s: acknowledged by %s)", needed,
		max(len(c.Members), len(key.Standbys)+1), mode, by)
}

// replacement describes how soon the leader is replaced if its machine fails, and why not sooner.
func (s *clusterView) replacement() string {
	f := s.next
	switch {
	case s.dcsDown:
		return "replaced by nobody before the store answers again"
	case s.Leader.Name == "" && f.Leader == "":
		return "nobody leads, and nobody takes over: " + f.Why + describeRemedies(f)
	case s.Leader.Name == "":
		return fmt.Sprintf("nobody leads; %s takes over within %v", f.Leader, f.Outage)
	case s.Config.Pause:
		return "replaced by nobody, because the cluster is paused"
	case f.Leader == "":
		return "replaced by nobody: " + f.Why
	case s.successor.early:
		return fmt.Sprintf("replaced by %s after about %v: its synchronous standbys need not wait for its lease",
			f.Leader, f.Outage)
	}
	return fmt.Sprintf("replaced by %s when its lease has run out, after up to %v, and not sooner because %s", f.Leader,
		f.Outage, s.simulation.whyWaitsForLease())
}

// describeDCSOutage describes what happens to the leader during a DCS outage.
func (s *clusterView) describeDCSOutage() string {
	const silent = "the store does not answer"
	switch f, _, _ := s.without(); {
	case s.Leader.Name == "":
		return silent
	case f.Leader == s.Leader.Name:
		return silent + ", and " + f.Leader + " goes on without it"
	default:
		return silent + ", and " + s.Leader.Name + " has to stop when its lease ends: " + f.Why
	}
}

// describeArchive describes whether the WAL archive is complete, and any gaps from leader changes.
func describeArchive(c cluster.Cluster) string {
	a := c.Status.Archive
	leader, _ := c.Member(c.Leader.Name)
	switch {
	case a.Until == 0:
		return "none, as far as the leader says"
	case len(a.Missing) > 0:
		return a.Gap()
	case a.Timeline != leader.Timeline:
		return "ends at " + a.Until.String() + "; what the last leader had not archived is to follow"
	case a.Until < c.Status.Optime && c.Status.Optime-a.Until > 1<<30:
		return "ends at " + a.Until.String() + ", and the leader is more than 1 GB ahead: see why archiving takes so long"
	}
	return "has all WAL files before " + a.Until.String() + "; the last change of the leader left no gap"
}

// describeFailsafe describes the failsafe quorum according to the leader or, failing that, any member that responded.
func describeFailsafe(leader string, answers []api.PollResult) string {
	var f *api.FailsafeStatus
	for _, a := range answers {
		if p := a.Status.Pgregent; p != nil && p.Failsafe != nil && (f == nil || a.Member == leader) {
			f = p.Failsafe
		}
	}
	if f == nil || len(f.List) == 0 {
		return "off: without the store the leader stops at its deadline"
	}
	whom := "of "
	if f.All {
		whom = "(all, because a Patroni member is among them) of "
	}
	return fmt.Sprintf("on: without the store the leader goes on with %s %s%s; a failover without the leader's "+
		"release needs %s of them, and fewer need a manual decision (docs/safety.md)", plural(f.Promises, "promise"),
		whom, strings.Join(f.List, ", "), plural(f.Votes, "vote"))
}

// plural formats a count with its noun.
func plural[T int | int64](n T, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return fmt.Sprintf("%d %s", n, thing)
}

// describeFence describes what a member's fencing guarantees.
func describeFence(a api.PollResult, paused bool) string {
	p := a.Status.Pgregent
	switch {
	case paused && a.Err == nil:
		return "off, because the cluster is paused: a leader goes on without the store"
	case a.Err != nil:
		return "does not answer: " + a.Err.Error()
	case p == nil:
		return "Patroni's: a primary may go on after its lease unless a watchdog resets the machine"
	case p.Fence.Problem != "":
		return p.Fence.Guarantee + " (not active: " + p.Fence.Problem + ")"
	}
	return cmp.Or(p.Fence.Guarantee, "does not say")
}

// describeForecast describes what a forecast means for writing clients. leader is the current leader.
func describeForecast(f Forecast, leader string) string {
	after, lost := "", "no acknowledged commit is lost"
	if f.Outage > 0 {
		after = fmt.Sprintf(" after %v at most", f.Outage)
	}
	if f.Loses {
		lost = fmt.Sprintf("commits that have not reached it by then are lost (now %s)", plural(f.Lacks, "byte"))
	}
	help := describeRemedies(f)
	switch {
	case f.Leader == "":
		return "nobody leads: " + f.Why + help
	case f.Leader != leader && !f.Writes:
		return fmt.Sprintf("%s takes over, but %s%s", f.Leader, f.Why, help)
	case f.Leader != leader:
		return fmt.Sprintf("%s takes over%s, and %s", f.Leader, after, lost)
	case !f.Writes:
		return fmt.Sprintf("%s goes on leading, but %s%s", leader, f.Why, help)
	case f.Outage > 0:
		return fmt.Sprintf("%s goes on leading, and commits wait for up to %v", leader, f.Outage.Round(time.Second))
	}
	return leader + " goes on leading, and nobody who writes notices"
}
