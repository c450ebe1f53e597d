package ctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/join"
)

// removeEmbeddedMember removes a member from the embedded DCS, and then drops its slot. Each of the two steps is atomic,
// so after an interruption the command continues with the second.
func (s *session) removeEmbeddedMember(ctx context.Context, name string, o actionOptions) error {
	a := s.app
	members, err := embedded.ListMembers(ctx, *s.config.Embedded)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(members, func(m embedded.Member) bool { return etcdMemberName(m) == name })
	if i < 0 {
		if done, err := s.removeJoiningMember(ctx, name, o); done || err != nil {
			return err
		}
		s.awaitDeparture(ctx, name)
		return s.removeMember(ctx, name, o)
	}
	remaining := slices.Delete(slices.Clone(members), i, i+1).Voters()
	if err := s.checkVoteRemovable(name, remaining); err != nil {
		return fmt.Errorf("cannot remove member %s: %w", name, err)
	}
	if o.isDryRun {
		a.printDryRun("remove %s from the embedded DCS, which stops it if it is running, and drop its replication slot", name)
		return nil
	}
	if !o.force {
		question := fmt.Sprintf("Are you sure you want to remove member %s from cluster %s? It loses its vote and its "+
			"replication slot, and stops if it is running.", name, s.config.Scope)
		if err := a.confirmOrAbort(question, "Aborted member removal"); err != nil {
			return err
		}
		if err := s.readCluster(ctx); err != nil {
			return err
		}
		o.force = true
		return s.removeEmbeddedMember(ctx, name, o) // The prompt may have waited for long, so check again.
	}
	client, err := embedded.Dial(ctx, *s.config.Embedded)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	// etcd may refuse the change for several seconds, which is long enough for a switchover or a failover.
	if err := client.RemoveIf(ctx, name, func() error { return s.recheckNotNeeded(ctx, name) }); err != nil {
		return err
	}
	if err := s.revokeAdmission(ctx, name); err != nil {
		return fmt.Errorf("%w; its vote is removed, so run the command again", err)
	}
	a.printLine("Removed %s from the embedded DCS, which now has %d voters", name, len(remaining))
	if len(remaining) < 3 {
		a.printLine("With fewer than 3 voters, the cluster does not survive the loss of a machine. Add a member or a witness.")
	}

	s.awaitDeparture(ctx, name)
	if _, present := s.clusterState.Member(name); !present && !s.retainsMember(name) {
		a.printOutcome("Success: member %s removed from cluster %s", name, s.config.Scope)
		return nil
	}
	if err := s.removeMember(ctx, name, o); err != nil {
		return fmt.Errorf("%w; its vote is removed, so run the command again to drop its slot", err)
	}
	return nil
}

// removeJoiningMember revokes the admission of a machine that has no vote. done reports that the cluster has no other
// record of it.
func (s *session) removeJoiningMember(ctx context.Context, name string, o actionOptions) (done bool, err error) {
	if admitted, err := embedded.HasAdmission(ctx, *s.config.Embedded, name); err != nil || !admitted {
		return false, err
	}
	_, present := s.clusterState.Member(name)
	done = !present && !s.retainsMember(name)
	if err := s.checkNotNeeded(name); err != nil { // A member can become the leader before it has a vote.
		return false, fmt.Errorf("cannot remove member %s: %w", name, err)
	}
	if o.isDryRun {
		s.app.printDryRun("revoke the access of %s to the embedded DCS", name)
		return done, nil
	}
	if !o.force {
		question := fmt.Sprintf("Are you sure you want to revoke the access of %s to the embedded DCS?", name)
		if err := s.app.confirmOrAbort(question, "Aborted member removal"); err != nil {
			return false, err
		}
		if err := s.recheckNotNeeded(ctx, name); err != nil {
			return false, err
		}
	}
	if err = s.revokeAdmission(ctx, name); err == nil && done {
		s.app.printOutcome("Success: member %s removed from cluster %s", name, s.config.Scope)
	}
	return done, err
}

// revokeAdmission frees a removed member's name for another join, and locks out a machine that is still joining under it.
func (s *session) revokeAdmission(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	// The connection to the removed member may break during a request.
	return retry(ctx, dcsTimeout, func() error {
		if err := join.ReleaseName(ctx, s.store, name); err != nil {
			return err
		}
		return embedded.Revoke(ctx, *s.config.Embedded, name)
	})
}

// checkVoteRemovable returns the reason why a member cannot leave the embedded DCS now, or nil. remaining holds the
// other voters.
func (s *session) checkVoteRemovable(name string, remaining embedded.Members) error {
	if err := s.checkNotNeeded(name); err != nil {
		return err
	}
	healthy := len(slices.DeleteFunc(slices.Clone(remaining), func(m embedded.Member) bool { return !m.Healthy }))
	switch {
	case name == s.config.Name && s.config.PKI.Dir != "":
		return errors.New("its certificate would be refused before the removal is complete; run the command on another member")
	case s.config.IsWitness() && s.config.PKI.Dir != "":
		return errors.New("a witness cannot change the DCS; run the command on a data member")
	case healthy <= len(remaining)/2:
		return fmt.Errorf("only %d of the other %d voters are healthy, so the DCS would lose its quorum; "+
			"repair or remove the unhealthy ones first (see pgregent member list)", healthy, len(remaining))
	}
	return nil
}

// recheckNotNeeded is like checkNotNeeded, but reads the DCS first.
func (s *session) recheckNotNeeded(ctx context.Context, name string) error {
	if err := s.readCluster(ctx); err != nil {
		return err
	}
	if err := s.checkNotNeeded(name); err != nil {
		return fmt.Errorf("cannot remove member %s: %w", name, err)
	}
	return nil
}

// checkNotNeeded returns an error if a member is the leader or may be about to become it, or if the cluster is paused. A
// removed leader cannot release its lease, and may have commits that no other member has.
func (s *session) checkNotNeeded(name string) error {
	c := s.clusterState
	_, running := c.Member(name)
	hasData := running || s.retainsMember(name) || c.Sync.IsVoter(name)
	leaderIsChanging := c.Failover.Requested() && c.Failover.ScheduledAt.Before(time.Now())
	switch {
	case c.Leader.Name == name:
		return errors.New("it is the leader; run pgregent switchover first")
	case hasData && c.Leader.Name == "":
		return errors.New("the cluster has no leader, and may need this member to elect one; see pgregent explain")
	case hasData && leaderIsChanging:
		return errors.New("a switchover or failover is in progress; repeat the command when it is complete")
	case hasData && c.Config.Pause:
		return errors.New("the cluster is paused; run pgregent resume first")
	}
	return nil
}

// awaitDeparture gives a member that has lost its vote the time to stop, or its key the time to expire. If it does
// not, removeMember reports that.
func (s *session) awaitDeparture(ctx context.Context, name string) {
	_ = retry(ctx, 2*s.clusterState.Config.TTL+dcsTimeout, func() error {
		if err := s.readCluster(ctx); err != nil {
			return err
		}
		return s.checkDeparted(ctx, name)
	})
}

func (s *session) checkDeparted(ctx context.Context, name string) error {
	if _, present := s.clusterState.Member(name); present {
		return errors.New("its member key still exists")
	}
	return s.checkNotStreaming(ctx, name)
}
