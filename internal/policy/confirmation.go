package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/cluster"
)

// A DCS that was restored from a backup may have forgotten a leader, and with it the members that have its commits. The
// members remember, so they are asked (rule R17).

// Doubt says why the lease record may not be the newest one. The zero value means that it is confirmed.
type Doubt struct {
	Why string
	// StateLost indicates that the DCS is known to have lost state. Only all members together, or an operator, can then
	// confirm the record.
	StateLost bool
	// FromRoster indicates that this node has no saved state, and knows of the other members from the roster.
	FromRoster bool
	// InMinority indicates that the record is released, and that most members have not confirmed it. They may be running a
	// forgotten leader on failsafe grants, which no waiting ends.
	InMinority bool
	// Remaining is the time until a forgotten leader would have stopped or written its record back.
	Remaining time.Duration
}

// KnownRecord compares the newest lease record that another member has read with the one that this node has.
type KnownRecord int

// KnownRecord values.
const (
	RecordOlder       KnownRecord = iota // or unrelated, or the member reports none
	RecordSame                           // the same write
	RecordRenewed                        // a later write of the same holder
	RecordLaterLeader                    // a write of a later holder
)

// Objections describes each member that has not confirmed the lease record, and returns the number of all members. A member
// confirms it by responding that it has read the same record and is not the leader. remembered lists members that may have
// no key. Responses that are older than maxAge do not count.
func Objections(v *View, remembered []string, maxAge time.Duration) (objections []string, members int) {
	names := append([]string{v.Self.Name, cmp.Or(v.Lease.Holder, v.Self.Name)}, remembered...)
	for i := range v.Cluster.Members {
		if m := &v.Cluster.Members[i]; m.APIURL != "" {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	for _, name := range names {
		if name == v.Self.Name {
			continue
		}
		p, _ := peerByName(*v, name)
		readsRecord := v.Lease.Present && !p.Patroni
		switch {
		case !p.Reachable || p.Age > min(maxAge, maxPeerAge):
			objections = append(objections, name+" has not responded")
		case p.HoldsLease, p.Running && !p.InRecovery:
			objections = append(objections, name+" reports that it is the leader")
		case readsRecord && p.Record != RecordSame:
			objections = append(objections, name+" has not read the same lease record")
		}
	}
	return objections, len(names)
}

// WhyClusterMayExist returns why a node without saved state must not take an empty DCS for a new cluster, or "" if it may.
// roster lists the members that can have data. Responses that are older than maxAge do not count.
func WhyClusterMayExist(v *View, roster []string, maxAge time.Duration) string {
	hasOthers := slices.ContainsFunc(roster, func(name string) bool { return name != v.Self.Name })
	if !hasOthers || hasClaimedBootstrap(*v) { // The question was settled before the claim.
		return ""
	}
	if objections, _ := Objections(v, roster, maxAge); len(objections) > 0 {
		return objections[0]
	}
	// Such a member has yet to write its copy back. Without the sync key in that copy, this node could be elected although it
	// lacks acknowledged commits.
	for i := range v.Peers {
		if p := &v.Peers[i]; p.MayHaveCopy {
			return p.Name + " has not written back its copy of the keys"
		}
	}
	return ""
}

// MayHaveBeenReplaced reports whether a quorum of standbys may have replaced this leader before its deadline (rule R15).
// That is ruled out once every quorum has a member that still streams from it. Both ends must say so, because a primary can
// take a minute to notice a closed connection. The configuration proves nothing, because it may have changed since.
func MayHaveBeenReplaced(v *View) bool {
	sync := v.Cluster.Sync
	if v.Lease.NoDeadline || !strings.EqualFold(sync.Leader, v.Self.Name) {
		return false
	}
	unknown := len(sync.Standbys)
	for i := range v.Peers {
		p := &v.Peers[i]
		responded := p.Reachable && p.Age <= v.Lease.VersionAge
		follows := p.Patroni || p.Record == RecordSame && p.Streaming
		if isConnected := p.Connected && sync.IsVoter(p.Name); isConnected && responded && follows {
			unknown--
		}
	}
	return unknown > sync.Quorum
}

// HolderHasNoGrants reports whether the responses of all members exclude a holder that runs on failsafe grants. A member
// with the holder's name but neither its data nor its state may be a replacement, and cannot speak for it.
func HolderHasNoGrants(v *View) bool {
	if v.Failsafe.GrantedTo != "" || slices.ContainsFunc(v.Peers, func(p Peer) bool { return p.Granting }) {
		return false
	}
	holder, _ := peerByName(*v, v.Lease.Holder)
	return !holder.MayBeReplacement
}

// whyRecordMayBeOutdated returns why the lease record must not be replaced yet, or "" if it may.
func whyRecordMayBeOutdated(v View) string {
	const remedy = "or, if it is off and you accept the loss of commits that only it has, run " +
		"pgregent failover --candidate %s --force"
	doubt, forced := v.Doubt, failoverRequestedAfterRestore(v)
	newer := memberWithRecord(v, RecordRenewed)
	successor := forgottenSuccessor(v)
	switch {
	case newer != "" && !forced:
		return fmt.Sprintf("%s has a newer lease record than this node; restore that member's access to the DCS", newer)
	case successor != "" && !forced:
		return fmt.Sprintf("the DCS was restored or has lost its keys, and %s has a timeline that no member's copy knows; "+
			"choose the leader with pgregent failover --candidate NAME --force", successor)
	case doubt.StateLost && !forced:
		return fmt.Sprintf("the DCS was restored or has lost its keys, and %s; start that member, "+remedy, doubt.Why, v.Self.Name)
	case doubt.Remaining > 0:
		return fmt.Sprintf("waiting up to %v in case the DCS was restored from a backup (%s)", roundForDisplay(doubt.Remaining),
			doubt.Why)
	case doubt.InMinority && !forced:
		return fmt.Sprintf("most members have not confirmed that the lease is free (%s); start that member, "+remedy, doubt.Why,
			v.Self.Name)
	}
	return ""
}

// forgottenSuccessor returns a member whose data shows a promotion after the restored lease record, or "". That member has lost
// its copy of the record, but may have acknowledged commits.
func forgottenSuccessor(v View) string {
	hasOwnTimelines := !v.Lease.Metadata.StandbyLeader && !hasReplacedData(v)
	if !v.Lease.Restored || !hasOwnTimelines {
		return ""
	}
	known := max(v.Server.Branch.End.Timeline, v.Lease.Metadata.Promotion.Timeline, v.Cluster.History.Timeline())
	for i := range v.Peers {
		p := &v.Peers[i]
		epoch := cluster.Promotion{ID: promotionID(p.Promotions, p.End.Timeline)}.Epoch()
		wasAbandoned := epoch != 0 && epoch <= v.Lease.RecordEpoch
		if p.End.Timeline > known && !wasAbandoned {
			return p.Name
		}
	}
	return ""
}

// memberWithRecord returns a member whose newest lease record is at least as new as given, or "" if there is none.
func memberWithRecord(v View, least KnownRecord) string {
	for i := range v.Peers {
		if p := &v.Peers[i]; p.Record >= least {
			return p.Name
		}
	}
	return ""
}

// awaitConfirmation polls the members until they have confirmed the lease record.
func awaitConfirmation(v View, why string) Decision {
	return Decision{Reason: ReasonWaitMembers, Detail: "no leader: " + why, PollPeers: true,
		Wake: minWakeInterval(v.Doubt.Remaining, leaderlessCycleInterval)}
}

// mayRelease reports whether this node may release the record of its closed epoch. The other members take any write for a
// confirmation, unless the record is marked as restored.
func mayRelease(v View) bool { return v.Doubt.Remaining == 0 || v.Lease.Restored }
