package policy

import "slices"

// This file applies the rules of an election for an observer that is not a member. Its View has no Self and no Server. No
// decision depends on these functions.

// AfterPassingWAL returns the peers as they are once the members that cannot be promoted, or are degraded, have passed their WAL
// to the others. See passwal.go.
func AfterPassingWAL(v View, c Config) []Peer {
	peers := slices.Clone(v.Peers)
	for _, sender := range v.Peers {
		yields := peerIsExcluded(v, sender) || whyDegraded(v, sender.Name).Applies()
		isNeeded := syncKeyRestrictsPromotion(v.Cluster.Sync, c) && v.Cluster.Sync.Names(sender.Name)
		if !yields || !isNeeded || sender.StoreAge > c.Dynamic.TTL {
			continue
		}
		for i := range peers {
			if p := &peers[i]; p.runsReplica() && transferableWALStart(v, sender, *p) != 0 {
				p.End, p.History, p.Promotions = sender.End, sender.History, sender.Promotions
			}
		}
	}
	return peers
}

// HasElectionQuorum reports whether enough members of the sync key are known not to be ahead of p, so that it has every
// acknowledged commit. It is true if replication is asynchronous.
func HasElectionQuorum(v View, c Config, p Peer) bool {
	v.Peers = slices.DeleteFunc(slices.Clone(v.Peers), func(o Peer) bool { return o.End.LSN == 0 && !peerHasNoData(v, o) })
	return !lacksQuorum(v, c, p)
}
