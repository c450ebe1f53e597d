package ctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/slotname"
	"github.com/pgregent/pgregent/postgres"
)

func (a *app) memberRemoveCommand() *cobra.Command {
	var o actionOptions
	remove := &cobra.Command{
		Use:   "remove [CLUSTER] NAME",
		Short: "Drop the replication slot and the vote of a decommissioned member",
		Long: `Drop the replication slot of a decommissioned member on all other members, and stop reporting it as missing.
Without this command, the cluster retains WAL for an absent member for member_slots_ttl.

With an external DCS, stop the member first. If it is started again, it rejoins the cluster.

With the embedded DCS, the member or witness also loses its vote. If it is running, it stops. It does not start again
until it has run pgregent member rejoin.

The member's data directory is not touched.`,
		Args: cobra.RangeArgs(1, 2),
	}
	remove.RunE = func(c *cobra.Command, args []string) error {
		last := len(args) - 1
		return a.forEachCluster(c.Context(), args[:last], func(s *session) error {
			if s.config.Embedded != nil {
				return s.removeEmbeddedMember(c.Context(), args[last], o)
			}
			return s.removeMember(c.Context(), args[last], o)
		})
	}
	o.addFlags(a, remove)
	return remove
}

// removeMember asks the leader to stop retaining the slot of an absent member, and waits until it has done so.
func (s *session) removeMember(ctx context.Context, name string, o actionOptions) error {
	a, slot := s.app, slotname.ForMember(name)
	// The key of a member outlives its agent by up to ttl, even after a graceful stop.
	if m, present := s.clusterState.Member(name); present && name != s.clusterState.Leader.Name && !isListening(ctx, m.APIURL) {
		a.printLine("Waiting for the DCS key of %s to expire", name)
		s.awaitDeparture(ctx, name)
	}
	if err := s.checkRemovable(ctx, name); err != nil {
		return fmt.Errorf("cannot remove member %s: %w", name, err)
	}
	if o.isDryRun {
		a.printDryRun("drop the replication slot %s on all members and stop reporting %s as missing", slot, name)
		return nil
	}
	if !o.force {
		question := fmt.Sprintf("Are you sure you want to remove member %s from cluster %s and drop its replication slot?",
			name, s.config.Scope)
		if err := a.confirmOrAbort(question, "Aborted member removal"); err != nil {
			return err
		}
	}
	if err := s.requestRemoval(ctx, name); err != nil {
		return err
	}
	if err := s.awaitRemoval(ctx, name); err != nil {
		return err
	}
	a.printOutcome("Success: member %s removed from cluster %s", name, s.config.Scope)
	if _, permanent := s.clusterState.Config.Slots[slot]; permanent {
		a.printLine("The slot %s is kept, because slots in the dynamic configuration lists it.", slot)
	}
	if s.clusterState.Sync.IsVoter(name) {
		a.printLine("%s is still a synchronous standby, until the leader has replaced it. See pgregent explain.", name)
	}
	return nil
}

// checkRemovable returns the reason why a member cannot be removed now, or nil.
func (s *session) checkRemovable(ctx context.Context, name string) error {
	c, slot := s.clusterState, slotname.ForMember(name)
	leader, _ := c.Member(c.Leader.Name)
	owner := slices.IndexFunc(c.Members, func(m cluster.Member) bool { return slotname.ForMember(m.Name) == slot })
	switch other := c.MemberRemoval.Member; {
	case c.Leader.Name == name:
		return errors.New("it is the leader; run pgregent switchover, then stop it")
	case owner >= 0 && c.Members[owner].Name != name:
		return fmt.Errorf("its replication slot %s is also that of member %s", slot, c.Members[owner].Name)
	case owner >= 0:
		return errors.New("it is running; stop its agent first")
	case c.Leader.Name == "":
		return errors.New("the cluster has no leader, and may need this member to elect one; see pgregent explain")
	case c.Config.Pause:
		return errors.New("the cluster is paused, so no slot is dropped; run pgregent resume first")
	case leader.Pgregent == "":
		return fmt.Errorf("the leader %s does not run pgregent; the slot is dropped after member_slots_ttl", c.Leader.Name)
	case other != "" && other != name:
		return fmt.Errorf("the removal of %s is still in progress", other)
	case other == "" && !s.retainsMember(name):
		return errors.New("the cluster has no record of it; check the name with pgregent list")
	}
	return s.checkNotStreaming(ctx, name)
}

func (s *session) checkNotStreaming(ctx context.Context, name string) error {
	for _, r := range s.fetchStatuses(ctx, s.clusterState.Members) {
		if slices.Contains(r.Status.Streams, postgres.ApplicationName(name)) {
			return fmt.Errorf("its PostgreSQL is still streaming from %s; stop it first", r.Member)
		}
	}
	return nil
}

// retainsMember reports whether the cluster retains a slot for an absent member or has it in the failsafe list.
func (s *session) retainsMember(name string) bool {
	_, listed := s.clusterState.Failsafe.Members[name]
	return listed && s.clusterState.Config.FailsafeMode || slices.Contains(s.clusterState.Status.RetainSlots,
		slotname.ForMember(name))
}

// requestRemoval writes the request, unless the member has returned or another request was made since the last read.
func (s *session) requestRemoval(ctx context.Context, name string) error {
	call, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	pending := s.clusterState.MemberRemoval.Key
	request := cluster.MemberRemoval{Operation: cluster.NewOperation(cluster.KindMemberRemoval, pending, s.app.changeAuthor(), time.Now()), Member: name}
	_, err := s.store.Commit(call, dcs.Txn{
		If: []dcs.Cond{
			{Key: cluster.MembersPrefix + name, Version: dcs.Absent},
			{Key: cluster.KeyMemberRemoval, Version: dcs.Version(pending.Version)},
		},
		Then: []dcs.Op{dcs.Put(cluster.KeyMemberRemoval, cluster.EncodeOperation(request))},
	})
	if errors.Is(err, dcs.ErrConflict) {
		return fmt.Errorf("%s has rejoined, or another removal was requested concurrently; nothing was changed", name)
	}
	return err
}

// awaitRemoval waits until the leader has carried out the request and has taken the member off the failsafe list.
func (s *session) awaitRemoval(ctx context.Context, name string) error {
	limit := leaderChangeTimeout + 5*s.clusterState.Config.LoopWait // each step takes one HA cycle
	timeout := time.After(limit)
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for {
		if err := s.readCluster(ctx); err != nil {
			return fmt.Errorf("the removal of %s was requested, but its result is unknown: %w", name, err)
		}
		if _, present := s.clusterState.Member(name); present {
			return fmt.Errorf("%s has rejoined the cluster and remains a member", name)
		}
		if s.clusterState.MemberRemoval.Member != name && !s.retainsMember(name) {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout:
			return fmt.Errorf("the leader has not removed %s after %v, and the request remains pending; "+
				"check the leader's problems and version with pgregent list --verbose", name, limit)
		}
	}
}
