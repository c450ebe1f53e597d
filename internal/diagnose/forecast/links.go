package forecast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// link is a pair of machines, in ascending order.
type link [2]string

// recordBrokenLinks finds the pairs of remaining members that cannot reach each other. Both must say so. The report of
// one alone may date from before a restart of the other, and does not show that replication or the DCS is affected.
func (w *simulation) recordBrokenLinks() {
	misses := func(from, to *simMember) bool {
		return from.Status.Pgregent != nil && slices.Contains(from.Status.Pgregent.Unreachable, to.Member)
	}
	for i, a := range w.survivors {
		for _, b := range w.survivors[i+1:] {
			if misses(a, b) && misses(b, a) {
				w.brokenLinks = append(w.brokenLinks, newLink(a.Member, b.Member))
			}
		}
	}
}

func newLink(a, b string) link { return link{min(a, b), max(a, b)} }

// canReachEachOther reports whether two machines can reach each other, provided that both remain.
func (w *simulation) canReachEachOther(a, b string) bool {
	return !slices.Contains(w.brokenLinks, newLink(a, b))
}

// reachableFrom returns the remaining members that the named one can reach, including itself.
func (w *simulation) reachableFrom(name string) []*simMember {
	return slices.DeleteFunc(slices.Clone(w.survivors), func(s *simMember) bool { return !w.canReachEachOther(name, s.Member) })
}

// recordDCSPartition accounts for broken links in an embedded DCS that has enough voters left. A raft leader must itself
// reach a majority, and a member can use the DCS through any voter of that majority.
func (w *simulation) recordDCSPartition(voters cluster.DCSVoters) {
	remaining := slices.DeleteFunc(slices.Clone(voters.Names), func(name string) bool { return slices.Contains(w.lostVoters, name) })
	var largest []string
	for _, leader := range remaining {
		group := slices.DeleteFunc(slices.Clone(remaining), func(name string) bool { return !w.canReachEachOther(leader, name) })
		if len(group) > len(largest) {
			largest = group
		}
	}
	if len(largest) < voters.Majority() {
		w.dcsDown = true
		w.votesSplit = true
		w.lostMajorityReason = fmt.Sprintf("the embedded DCS needs %d of its %s, and at most %d can reach each other",
			voters.Majority(), formatCount(len(voters.Names), "machine"), len(largest))
		return
	}
	for _, s := range w.survivors {
		if !slices.ContainsFunc(largest, func(voter string) bool { return w.canReachEachOther(s.Member, voter) }) {
			s.dcsFailureReason = s.Member + " is cut off from the majority of the embedded DCS"
		}
	}
}

// addBrokenLinkCause adds the broken links to a forecast without writes, if repairing them would improve it.
func (w *simulation) addBrokenLinkCause(f *health.Forecast, snap dcs.Snapshot) {
	if f.Writes || len(w.brokenLinks) == 0 {
		return
	}
	var statuses []api.PollResult
	for _, s := range w.statuses {
		statuses = append(statuses, s.WithUnreachable(nil))
	}
	repaired, _, _ := simulateOutcome(snap, statuses, f.Lost)
	gainsLeader := f.Leader == "" && repaired.Leader != ""
	linksAtFault := repaired.Writes || gainsLeader
	if linksAtFault || w.votesSplit {
		f.BrokenLinks = w.describeBrokenLinks()
		f.Why = "connections fail " + f.BrokenLinks + "; " + f.Why
	}
}

func (w *simulation) describeBrokenLinks() string {
	var all []string
	for _, l := range w.brokenLinks {
		all = append(all, "between "+l[0]+" and "+l[1])
	}
	return strings.Join(all, ", and ")
}

const repairLinksPrefix = "repair the network "

// BrokenLinkRemedy returns the remedy for the broken links that a forecast names, or "" if it names none.
func BrokenLinkRemedy(f health.Forecast) string {
	if f.BrokenLinks == "" {
		return ""
	}
	return repairLinksPrefix + f.BrokenLinks
}
