package forecast

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// remedyRepairDCS is the remedy for members that cannot use the DCS.
const remedyRepairDCS = "restore the members' read and write access to the DCS"

// describeDCSFailure explains why a member can neither renew nor acquire the lease. It returns "" if the member can.
//
// An idle replica does not write, so it does not notice that the DCS refuses writes. It is assumed to be affected if
// the leader's writes fail (without a leader: anybody's), unless one of its own has succeeded since.
func describeDCSFailure(member api.PollResult, all []api.PollResult, leader string) string {
	own := member.Status.Pgregent
	switch {
	case own == nil:
	case own.DCSReadError != "":
		return fmt.Sprintf("%s cannot read the DCS (%s)", member.Member, own.DCSReadError)
	case own.DCSWriteError != "":
		return describeRefusedDCSWrites(member)
	}
	for _, other := range all {
		witness := other.Status.Pgregent
		failing := other.Err == nil && witness != nil && witness.DCSWriteError != ""
		if !failing || leader != "" && other.Member != leader {
			continue
		}
		wroteSince := own != nil && own.DCSWriteAge > 0 && own.DCSWriteAge < witness.DCSFailingFor
		if !wroteSince {
			return describeRefusedDCSWrites(other) + ", and presumably none from " + member.Member + ", which has not written since"
		}
	}
	return ""
}

func describeRefusedDCSWrites(a api.PollResult) string {
	return fmt.Sprintf("the DCS does not accept writes from %s (%s)", a.Member, a.Status.Pgregent.DCSWriteError)
}

// recordDCSFailures marks the remaining members that cannot use the DCS. If none can, the forecast is that of an outage
// of the DCS.
func (w *simulation) recordDCSFailures() {
	if w.dcsDown {
		return
	}
	usable := false
	for _, s := range w.survivors {
		s.dcsFailureReason = cmp.Or(describeDCSFailure(s.PollResult, w.statuses, w.beforeFailure.Leader.Name), s.dcsFailureReason)
		usable = usable || s.dcsFailureReason == ""
		if own := s.Status.Pgregent; own != nil && own.DCSReadError != "" {
			// The age of its last DCS read keeps growing, and the others do not wait for such a member.
			s.peer.StoreAge = time.Hour
		}
	}
	if len(w.survivors) > 0 && !usable {
		w.dcsDown = true
		w.dcsFailureReason = w.survivors[0].dcsFailureReason
	}
}

// newSimulationWithDCSFailures is like newSimulation, but also treats a leader as lost if only it is cut off from the
// DCS and failsafe mode does not keep it running: it stops when its lease expires.
func newSimulationWithDCSFailures(snap dcs.Snapshot, statuses []api.PollResult, lost []string) *simulation {
	w := newSimulation(snap, statuses, lost)
	leader := w.survivor(w.beforeFailure.Leader.Name)
	if leader == nil || w.dcsDown || leader.dcsFailureReason == "" || w.policyConfig.Dynamic.Pause {
		return w
	}
	if w.hasEnoughGrants(leader) { // hasEnoughGrants advances the leader's lease, so w cannot be reused.
		return newSimulation(snap, statuses, lost)
	}
	w = newSimulation(snap, statuses, append(slices.Clone(lost), leader.Member))
	w.failedMembers = lost
	w.voteOnlyMembers = append(w.voteOnlyMembers, leader.Member)
	return w
}
