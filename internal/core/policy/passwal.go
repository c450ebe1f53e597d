package policy

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/core/ancestry"
	"github.com/pgregent/pgregent/postgres/wal"
)

// With synchronous replication, no member is promoted while another one may have more acknowledged commits. A member that
// has the most WAL but cannot be promoted, or is degraded, therefore passes its WAL to the next candidate. If it was stopped
// late in its own promotion, that includes the timeline that it has begun.
//
// Safety: nothing is discarded, and the recipient is elected by the usual rules, on the position that it reports itself. It
// therefore does not matter how far the sender's promotion got. The added WAL is on the lineage in the lease record, and it
// acknowledges no commit: the lease is released, or both members have disconnected from its holder (rule R15). A position
// that the recipient reported earlier thus still covers every commit that it has acknowledged.

// passedWALTimeout is how long a member waits for the recipient to disconnect, and to report the WAL that it was sent.
const passedWALTimeout = 2 * time.Second

// missingWALStart returns where the WAL begins that this node could pass to a member, or 0 if there is none.
func missingWALStart(v View, c Config, p Peer) wal.LSN {
	own := v.Server.Branch
	isNeeded := syncKeyRestrictsPromotion(v.Cluster.Sync, c) && v.Cluster.Sync.Names(v.Self.Name)
	isTrusted := !IsRolledBack(v) && !v.Server.Restore.Present && !whyDiverged(v).Applies()
	isAnnounced := ancestry.HasPromotion(ancestry.Lineage(v.Lease.Metadata), promotionID(own.Promotions, own.End.Timeline))
	canReceive := p.runsReplica() && !p.Patroni && (p.End.Timeline == own.End.Timeline || isAnnounced)
	if !isNeeded || !isTrusted || !canReceive {
		return 0
	}
	theirs := ancestry.Branch{History: p.History, End: p.End, Promotions: p.Promotions}
	relation, fork := ancestry.Compare(theirs, own)
	hasOnlyPartialRecord := mayHaveOnlyPartialRecordAfterFork(Server{Branch: theirs, Replayed: p.Replayed}, fork)
	isBehind := relation == ancestry.RelationBehind || relation == ancestry.RelationDiverged && hasOnlyPartialRecord
	if !isBehind || fork.LSN >= own.End.LSN {
		return 0
	}
	return fork.LSN
}

// successors returns the healthy members that could be elected once this node has passed its WAL to them, best first.
func successors(v View, c Config) []Candidate {
	own, after := v.Server.Branch, v
	after.Peers = slices.Clone(v.Peers)
	for i := range after.Peers {
		if p := &after.Peers[i]; missingWALStart(v, c, *p) != 0 {
			p.End, p.History, p.Promotions = own.End, own.History, own.Promotions
		}
	}
	return slices.DeleteFunc(EvaluateCandidates(after, c), func(p Candidate) bool { return !p.Eligible || p.Ineligible })
}

// passWALToSuccessor sends the best successor the WAL that it lacks. isOptional is set for a degraded member that has won the
// election only because it has more WAL, which under write load is a matter of chance. Such a member makes one short
// attempt, and is promoted if that fails. Any other member keeps trying.
func passWALToSuccessor(v View, c Config, isOptional bool) (Decision, bool) {
	inElection := v.Lease.isReleased() || v.Server.Disconnected
	all := slices.DeleteFunc(successors(v, c), func(p Candidate) bool { return isOptional && p.Degraded.Applies() })
	p, _ := PeerByName(v, bestCandidate(all).Name)
	from, end, last := missingWALStart(v, c, p), v.Server.Branch.End, v.LastTask
	if !inElection || from == 0 || !PeersPolledRecently(v) {
		return Decision{}, false
	}
	d := Decision{Reason: ReasonNotBest, PollPeers: true, Wake: minRevokeInterval}
	hasTried := last.Kind == TaskSendWAL && last.Ago < v.Lease.VersionAge
	switch {
	case last.HasSucceeded(TaskSendWAL) && last.Ago < passedWALTimeout:
		d.Detail = "waiting for " + last.Member + " to report the WAL that it was sent"
		return d, true
	case isOptional && (hasTried || end.LSN-from > wal.MaxTransfer):
		return Decision{}, false
	case v.Lease.Held && !p.Disconnected:
		d.Detail = "waiting for " + p.Name + " to disconnect from the leader"
		return d, last.Ago < passedWALTimeout
	}
	d.Detail = "sending " + p.Name + " the WAL that it needs to be promoted instead"
	send := SendWAL{Member: p.Name, From: wal.Position{Timeline: end.Timeline, LSN: from}, To: end.LSN}
	return StartTaskUnlessBackingOff(v, TaskSendWAL, d, send), true
}
