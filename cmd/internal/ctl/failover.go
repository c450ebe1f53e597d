package ctl

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// printFailoverLoss prints how much WAL a failover loses while the cluster has no leader. The members are asked,
// because the member key of a stopped server has no position.
func (s *session) printFailoverLoss(candidate string, statuses []rest.PollResult) {
	member, _ := s.clusterState.Member(candidate)
	has := max(member.ReceiveLSN, member.ReplayLSN, member.Location)
	last := s.clusterState.Status.Optime
	exact := s.leaderShutDownCleanly()
	for _, a := range statuses {
		switch peer := a.Peer(cluster.Member{}); {
		case a.Member == candidate && peer.ReplayingLocalWAL:
			has = 0 // Its WAL may end later than it has read so far.
		case a.Member == candidate:
			has = cmp.Or(peer.End.LSN, has)
		case !exact && peer.End.Timeline >= max(s.clusterState.History.Timeline(), 1):
			last = max(last, peer.End.LSN)
		}
	}
	knownLoss := has != 0 && has < last
	if s.app.patronictlMode && !knownLoss { // patronictl prints nothing.
		return
	}
	if text := describeLoss(candidate, has, last, exact); text != "" {
		s.app.printLine("%s", text)
	}
}

// describeLoss describes the loss of a failover to a candidate whose WAL ends at has (0 if unknown). last is the
// highest known position of the previous leader, and exact reports whether its WAL is known to end there.
func describeLoss(candidate string, has, last wal.LSN, exact bool) string {
	switch {
	case has == 0:
		return fmt.Sprintf("The WAL position of %s is unknown, so the data loss of a failover is unknown", candidate)
	case has >= last && exact:
		return ""
	case has >= last:
		return fmt.Sprintf("%s has all known WAL (up to %v); it is unknown whether the previous leader wrote more",
			candidate, has)
	case exact:
		return fmt.Sprintf("The previous leader's WAL ends at %v, and %s has WAL up to %v: a failover loses %d bytes of WAL",
			last, candidate, has, last-has)
	}
	return fmt.Sprintf("The previous leader's WAL reached %v, and %s has WAL up to %v: a failover loses at least "+
		"%d bytes of WAL", last, candidate, has, last-has)
}

// leaderShutDownCleanly reports whether the previous leader released the lease and recorded where its WAL ends.
func (s *session) leaderShutDownCleanly() bool {
	item, _ := s.snap.Item(lease.KeyLease)
	record, err := lease.ParseRecord(item.Value)
	if err != nil || record.State != lease.StateReleased {
		return false
	}
	metadata, err := cluster.ParseLeaseMetadata(record.Metadata)
	// A higher optime was written by a Patroni member that has been the leader since.
	return err == nil && metadata.End.LSN != 0 && metadata.End.LSN >= s.clusterState.Status.Optime
}

// awaitLeaderChange waits for the outcome of a request that is in the DCS. It withdraws a request on which no member
// has acted within wait.
func (s *session) awaitLeaderChange(ctx context.Context, m leaderChange, wait time.Duration) error {
	previous := s.clusterState.Leader.Name
	limit := s.clusterState.Config.TTL + leaderChangeTimeout
	timeout := time.NewTimer(wait)
	defer timeout.Stop()
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for printed := ""; ; {
		if err := s.readCluster(ctx); err != nil {
			return fmt.Errorf("%s result unknown: %w", m.action, err)
		}
		leader, request := s.clusterState.Leader.Name, s.clusterState.Failover
		switch {
		case request.Requested():
			if member, _ := s.clusterState.Member(previous); member.IsPreparingOrStopping() {
				timeout.Reset(limit)
				printed = s.app.printPreparation(member, printed)
			}
		case request.Refused != "":
			return fmt.Errorf("%s failed: %s", m.action, request.Refused)
		case leader == "":
		case m.candidate != "" && leader != m.candidate, leader == previous:
			return fmt.Errorf("%s failed: %s is the leader", m.action, leader)
		case s.app.patronictlMode || ops.LeaderIsPromoted(s.clusterState):
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout.C:
			return s.withdrawLeaderChange(ctx, m, previous)
		}
	}
}

// withdrawLeaderChange removes the request that m has made of the leader previous, so that it is not carried out after the
// operator has given up. It returns the error with which the command ends.
func (s *session) withdrawLeaderChange(ctx context.Context, m leaderChange, previous string) error {
	c := s.clusterState
	request := c.Failover
	if !request.Requested() {
		return fmt.Errorf("%s result unknown: no new leader accepts writes yet; see `pgregent explain`", m.action)
	}
	if !ops.CanWithdraw(c, m.request(time.Time{}), previous) {
		return fmt.Errorf("%s result unknown: the request is still pending; see `pgregent explain`", m.action)
	}
	if err := s.writeFailover(ctx, cluster.Failover{Refused: ops.WithdrawnText}, request.Version); err != nil {
		return fmt.Errorf("%s result unknown: the request could not be withdrawn; see `pgregent explain`: %w", m.action, err)
	}
	return fmt.Errorf("%s failed: %s; see `pgregent explain`", m.action, ops.WithdrawnText)
}
