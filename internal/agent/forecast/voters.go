package forecast

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
)

// remedyRecoverMajority is the remedy for an embedded DCS whose majority does not come back.
const remedyRecoverMajority = "if the lost machines are off for good, run `pgregent dcs recover` on a remaining member"

// Voters returns the voters of the embedded DCS, or the zero value if the DCS is external.
func Voters(snap dcs.Snapshot) cluster.DCSVoters {
	item, _ := snap.Item(cluster.KeyDCSVoters)
	return cluster.ParseDCSVoters(item.Value)
}

// recordLostVotes makes the DCS fail if it is embedded and the remaining machines are not a majority of its voters.
func (w *simulation) recordLostVotes(voters cluster.DCSVoters) {
	for _, name := range voters.Names {
		unresponsive := slices.ContainsFunc(w.statuses, func(a api.PollResult) bool { return a.Member == name && a.Err != nil })
		if unresponsive || slices.Contains(w.failedMembers, name) || slices.Contains(voters.Unreachable, name) {
			w.lostVoters = append(w.lostVoters, name)
		}
	}
	remaining := len(voters.Names) - len(w.lostVoters)
	if voters.Embedded() && remaining < voters.Majority() {
		w.dcsDown = true
		w.missingVotes = voters.Majority() - remaining
		w.lostMajorityReason = fmt.Sprintf("the embedded DCS needs %d of its %s, and has %d without %s",
			voters.Majority(), formatCount(len(voters.Names), "vote"), remaining, strings.Join(w.lostVoters, " and "))
	}
}

// lostMajorityRemedies returns the ways to give the embedded DCS a majority again.
func (w *simulation) lostMajorityRemedies() []string {
	machines := strings.Join(w.lostVoters, " and ")
	if w.missingVotes < len(w.lostVoters) {
		machines = fmt.Sprintf("%d of %s", w.missingVotes, strings.Join(w.lostVoters, ", "))
	}
	remedies := []string{restoreMemberRemedy(machines)}
	if len(w.survivors) > 0 {
		remedies = append(remedies, remedyRecoverMajority)
	}
	return remedies
}
