package policy

import (
	"fmt"
	"slices"
	"time"
)

// Unconfirmed says that this process has not seen a member write the lease record. The record may come from a backup
// of the DCS, and a leader that it does not name may still accept writes (rule R17). The zero value means confirmed.
type Unconfirmed struct {
	// Remaining is the time until such a leader would have renewed its lease or stopped.
	Remaining time.Duration
	// Members are all members that this one has known. It is empty if this member has no saved state.
	Members []string
}

// awaitConfirmation waits until no leader that the DCS has forgotten can accept writes: every member has responded that
// it is not the leader, or a ttl has passed.
func awaitConfirmation(v View, why string) Decision {
	left := v.Lease.Unconfirmed.Remaining
	return Decision{Reason: ReasonWaitLease, PollPeers: true, Wake: min(left, leaderlessCycleInterval), Detail: fmt.Sprintf(
		"no leader; waiting up to %v in case the DCS was restored from a backup (%s)", roundForDisplay(left), why)}
}

// whyHiddenLeaderPossible says why another member could be the leader. It returns "" if none can.
func whyHiddenLeaderPossible(v View) string {
	if v.Lease.Unconfirmed.Remaining <= 0 {
		return ""
	}
	names := slices.Clone(v.Lease.Unconfirmed.Members)
	if len(names) == 0 {
		return "this node has no saved state"
	}
	names = append(names, v.Lease.Holder)
	for _, p := range v.Peers {
		names = append(names, p.Name)
	}
	for _, name := range names {
		if name == "" || name == v.Self.Name {
			continue
		}
		p, _ := peerByName(v, name)
		switch {
		case !p.Reachable || p.Age > maxPeerAge:
			return name + " has not responded"
		case p.HoldsLease || p.Running && !p.InRecovery:
			return name + " reports that it is the leader"
		}
	}
	return ""
}
