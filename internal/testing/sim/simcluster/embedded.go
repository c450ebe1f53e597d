package simcluster

import (
	"context"
	"slices"
	"time"
)

// The timing of the embedded DCS; see docs/embedded-dcs.md.
const (
	raftElectionTimeout = 700 * time.Millisecond
	raftHandoverDelay   = 2 * time.Second
)

// raftModel models the availability of the embedded DCS, whose voters run on the members' machines. The contents are those
// of its store. A voter's own data is never lost or rolled back. A World has at most one embedded DCS at a time.
type raftModel struct {
	voters     []*Node       // empty if the DCS is external
	leader     *Node         // nil while there is none
	electionAt time.Duration // when the election in progress ends; 0 if there is none
	// colocatedSince is when the raft leader was last seen on a machine without a primary.
	colocatedSince time.Duration
}

// roster returns the agent's Config.Roster, which only the cluster of init and join has. A member counts as admitted
// from the first start of its agent. The call takes no time, because it is modeled as part of the preceding DCS read.
func (a *agent) roster() func(context.Context) ([]string, error) {
	if !a.store.dcs.isEmbedded || a.n.credential == nil {
		return nil
	}
	return func(context.Context) (names []string, _ error) {
		a.checkSchedulerYielded("Roster")
		for _, n := range a.w.nodes {
			if n.agentCount > 0 && !n.isWitness && !n.etcd.isRevoked {
				names = append(names, n.name)
			}
		}
		return names, nil
	}
}

// isEtcdRunning reports whether the node's etcd runs. It survives a killed agent, but not a stopped one.
func (n *Node) isEtcdRunning() bool {
	return !n.poweredOff && !n.etcdStopped && n.w.now >= n.etcdFrozenUntil
}

// reachesMajority reports whether the voter n could be the raft leader.
func (w *World) reachesMajority(n *Node) bool {
	votes := 0
	for _, v := range w.raft.voters {
		if v.isEtcdRunning() && w.canReach(n, v) {
			votes++
		}
	}
	return n.isEtcdRunning() && votes > len(w.raft.voters)/2
}

// reachesRaftLeader reports whether n reaches a voter that is in contact with the raft leader.
func (w *World) reachesRaftLeader(n *Node) bool {
	leader := w.raft.leader
	return leader != nil && slices.ContainsFunc(w.raft.voters, func(v *Node) bool {
		return v.isEtcdRunning() && w.canReach(n, v) && w.canReach(v, leader)
	})
}

// updateRaft deposes, elects or moves the raft leader. It runs after every event and command.
func (w *World) updateRaft() {
	r := &w.raft
	if len(r.voters) == 0 {
		return
	}
	for _, n := range w.nodes {
		n.updateEtcdMembership()
	}
	if r.leader != nil && !w.reachesMajority(r.leader) {
		w.logf(nil, "dcs: no raft leader")
		r.leader = nil
	}
	switch {
	case r.leader == nil:
		w.advanceRaftElection()
	case !r.leader.Writable():
		r.colocatedSince = w.now
	case w.now-r.colocatedSince >= raftHandoverDelay:
		w.handOverRaftLeadership()
	}
	for _, n := range w.nodes {
		n.catchUpEtcdData()
		n.deliverMissedWatchEvent()
	}
}

func (w *World) advanceRaftElection() {
	r := &w.raft
	winner := slices.IndexFunc(r.voters, w.reachesMajority)
	switch {
	case winner < 0:
		r.electionAt = 0
	case r.electionAt == 0:
		r.electionAt = w.now + w.randomDuration(raftElectionTimeout, raftElectionTimeout, 2*raftElectionTimeout)
		w.scheduleAt(r.electionAt, func() {})
	case w.now >= r.electionAt:
		w.logf(r.voters[winner], "dcs: elected raft leader")
		w.setRaftLeader(r.voters[winner])
	}
}

// handOverRaftLeadership moves the raft leader off the primary's machine, preferably to a witness.
func (w *World) handOverRaftLeadership() {
	var to *Node
	for _, v := range w.raft.voters {
		eligible := v != w.raft.leader && w.reachesMajority(v) && w.canReach(v, w.raft.leader)
		if eligible && (to == nil || v.isWitness) {
			to = v
		}
	}
	if to != nil {
		w.setRaftLeader(to)
	}
}

// setRaftLeader installs a raft leader. Like etcd, it restarts the ttl of every session.
func (w *World) setRaftLeader(n *Node) {
	w.raft.leader, w.raft.electionAt, w.raft.colocatedSince = n, 0, w.now
	s := w.stores[embeddedDCS]
	for _, se := range s.sessions {
		s.renewSession(se)
	}
}

// stopEtcd stops the node's etcd together with its agent. A raft leader hands over first.
func (n *Node) stopEtcd() {
	if n.w.raft.leader == n {
		n.w.handOverRaftLeadership()
	}
	n.etcdStopped = true
}
