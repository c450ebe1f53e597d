package ctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/fileowner"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/pki"
)

// errMoved is the error of a command that would change a cluster in its previous DCS.
var errMoved = errors.New("the cluster has moved to another DCS; use the configuration file of a member that has " +
	"moved, or run pgregent dcs move on this one")

// previousConfigSuffix is appended to the name of the configuration file that a move replaces.
const previousConfigSuffix = ".before-move"

func (a *app) dcsMoveCommand() *cobra.Command {
	var next string
	var force, abort bool
	c := &cobra.Command{
		Use:   "move --to FILE.yml",
		Short: "Move the member on this machine to another DCS while PostgreSQL keeps running",
		Long: `Move the member on this machine to another DCS while PostgreSQL keeps running. FILE.yml is a copy of the member's
configuration file with the section of the new DCS, and replaces it.

Run the command on the leader first. There it pauses the cluster and copies its keys. Then run it on each other member,
and finish with pgregent resume. The agent exits as with pgregent detach, and systemd starts it again.`,
		Args: cobra.NoArgs,
	}
	c.Flags().StringVar(&next, "to", "", "the member's new configuration `file`")
	c.Flags().BoolVar(&force, "force", false, "do not ask for confirmation")
	c.Flags().BoolVar(&abort, "abort", false, "continue in the previous DCS, because the members that have moved are lost")
	c.MarkFlagsMutuallyExclusive("to", "abort")
	c.RunE = func(c *cobra.Command, _ []string) error {
		if abort {
			return a.abortMove(c.Context(), force)
		}
		if next == "" {
			return usageError{errors.New("--to is required: a copy of the member's configuration file with the new DCS")}
		}
		return a.moveDCS(c.Context(), next, force)
	}
	return c
}

// moveDCS implements `pgregent dcs move`. It can be repeated after an interruption. See "Moving to another DCS" in
// docs/safety.md.
func (a *app) moveDCS(ctx context.Context, nextFile string, force bool) error {
	from, err := a.localSession()
	if err != nil {
		return err
	}
	defer from.close()
	to := &session{app: a, client: from.client}
	defer to.close()
	if to.config, _, err = config.Load(nextFile, a.Environ, a.CustomSections...); err != nil {
		return fmt.Errorf("%s: %w", nextFile, err)
	}
	file := a.configFile()
	current, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	next, err := os.ReadFile(nextFile)
	if err != nil {
		return err
	}

	if bytes.Equal(current, next) { // An earlier run has replaced the file.
		if from.config, _, err = config.Load(file+previousConfigSuffix, a.Environ, a.CustomSections...); err != nil {
			return fmt.Errorf("%s does not differ from %s", nextFile, file)
		}
		return a.leaveDCS(ctx, from.config)
	}
	if err := checkSameMember(from.config, to.config); err != nil {
		return fmt.Errorf("%s: %w", nextFile, err)
	}
	if err := from.prepareMove(ctx, to, force); err != nil {
		return fmt.Errorf("cannot move %s: %w", from.config.Name, err)
	}
	if err := fileowner.Replace(file, file+previousConfigSuffix, next); err != nil {
		return err
	}
	a.printLine("Replaced %s; the previous file is %s", file, file+previousConfigSuffix)
	return a.leaveDCS(ctx, from.config)
}

// abortMove makes the previous DCS usable again. The cluster stays paused there.
func (a *app) abortMove(ctx context.Context, force bool) error {
	s, err := a.localSession()
	if err != nil {
		return err
	}
	defer s.close()
	if err := s.open(ctx); err != nil {
		return err
	}
	if !s.clusterState.Moved() {
		return errors.New("the cluster has not left this DCS; run the command on a member that has not moved")
	}
	if !force {
		const question = "If a member runs on the new DCS, there can be two primaries.\n" +
			"Have you made sure that all members that have moved are off, and stay off?"
		if err := a.confirmOrAbort(question, "Nothing was changed"); err != nil {
			return err
		}
	}
	for _, m := range s.clusterState.KnownMembers(true) {
		if _, stayed := s.clusterState.Member(m.Name); !stayed && isListening(ctx, m.APIURL) {
			return fmt.Errorf("%s has moved and is running; finish the move, or stop it first", m.Name)
		}
	}
	call, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	if _, err := s.store.Commit(call, dcs.Txn{Then: []dcs.Op{dcs.Delete(cluster.KeyDCSMove)}}); err != nil {
		return err
	}
	a.printOutcome("Success: the cluster is paused in this DCS; choose a leader with pgregent failover, then run pgregent resume")
	return nil
}

func checkSameMember(from, to *config.Config) error {
	switch {
	case from.IsWitness() || to.IsWitness():
		return errors.New("a witness does not move; stop it after the members have left the embedded DCS")
	case from.Name != to.Name || from.Scope != to.Scope || from.StateDir() != to.StateDir():
		return errors.New("name, scope and the directories of PostgreSQL must not change")
	case from.Embedded != nil && to.Embedded != nil:
		return errors.New("both files use the embedded DCS")
	}
	return nil
}

// prepareMove makes the DCS of to ready for the local member.
func (s *session) prepareMove(ctx context.Context, to *session, force bool) error {
	// A replica depends only on the new DCS, because an embedded one loses its quorum as its members leave.
	e := to.config.Embedded
	toErr := to.openDestination(ctx)
	if toErr == nil && !to.clusterState.Moved() && to.clusterState.Leader.Name != "" {
		return to.prepareReplicaMove(ctx)
	}
	if toErr != nil && e == nil {
		return fmt.Errorf("the new DCS: %w", toErr)
	}
	if err := s.open(ctx); err != nil {
		return errors.Join(fmt.Errorf("the current DCS: %w", err), toErr)
	}
	if leader := s.clusterState.Leader.Name; leader != s.config.Name {
		return errors.Join(errors.New("it is not the leader, and the new DCS has no leader yet; move the leader first, "+
			"and wait until its agent has restarted"), toErr)
	}
	if i := slices.IndexFunc(s.clusterState.Members, func(m cluster.Member) bool { return m.Pgregent == "" }); i >= 0 {
		return fmt.Errorf("%s runs Patroni", s.clusterState.Members[i].Name)
	}
	if !force {
		question := fmt.Sprintf("Are you sure you want to move cluster %s to another DCS? There is no automatic "+
			"failover until all members have moved and you run pgregent resume.", s.config.Scope)
		if err := s.app.confirmOrAbort(question, "Aborted move"); err != nil {
			return err
		}
	}
	if toErr == nil {
		return s.moveKeys(ctx, to)
	}
	return embedded.WithNewEtcd(ctx, *e, func() error {
		if err := retry(ctx, etcdRestartTimeout, func() error { return to.openDestination(ctx) }); err != nil {
			return fmt.Errorf("start the embedded etcd: %w; see %s", err, e.LogFile())
		}
		return s.moveKeys(ctx, to)
	})
}

// openDestination is like open, but fails immediately if the DCS is embedded and has not been created yet. If it
// exists, the local member is admitted to it first.
func (s *session) openDestination(ctx context.Context) error {
	if e := s.config.Embedded; e != nil {
		client, err := embedded.Dial(ctx, *e)
		if err != nil {
			return err
		}
		_ = client.Close()
		err = embedded.AdmitSelf(ctx, *e, pki.Dir(s.config.PKI.Dir), embedded.Endpoints(*e))
		if err != nil && !errors.Is(err, embedded.ErrNameInUse) { // The leader has created this DCS, and is a member.
			return err
		}
	}
	return s.open(ctx)
}

// prepareReplicaMove checks that the leader in this session's DCS is the local member's, and prepares the local member
// to join if the DCS is embedded.
func (s *session) prepareReplicaMove(ctx context.Context) error {
	status := s.fetchStatuses(ctx, []cluster.Member{{APIURL: s.config.RestAPI.URL()}})[0]
	_, present := s.clusterState.Member(s.config.Name)
	switch {
	case present:
		return errors.New("the new DCS already has a member with its name; is it the same DCS?")
	case status.Err != nil:
		return fmt.Errorf("its agent does not respond; start it first: %w", status.Err)
	case status.Status.SystemID != s.clusterState.Initialize.SystemID:
		return errors.New("the new DCS holds another cluster with the same name")
	case !status.Status.InRecovery:
		return fmt.Errorf("it is not running as a replica, but %s is the leader in the new DCS", s.clusterState.Leader.Name)
	}
	e := s.config.Embedded
	if e == nil {
		return nil
	}
	members, err := embedded.ListMembers(ctx, *e)
	if err != nil {
		return err
	}
	_, err = embedded.Rejoin(*e, members.Voters().ClientURLs())
	return err
}

// moveKeys pauses the cluster, copies its permanent keys to the DCS of to, and marks the originals as moved.
func (s *session) moveKeys(ctx context.Context, to *session) error {
	if len(to.clusterState.Members) > 0 {
		return errors.New("the new DCS has members of a cluster with this name; if they have just left it, wait ttl seconds")
	}
	if other := to.clusterState.Initialize; other.Present && other.SystemID != s.clusterState.Initialize.SystemID {
		return errors.New("the new DCS holds another cluster with this name; delete it with pgregent remove")
	}
	if !s.clusterState.Config.Pause {
		if err := s.setPaused(ctx, true, false, false); err != nil {
			return err
		}
	}
	if err := retry(ctx, 2*s.clusterState.Config.TTL+dcsTimeout, func() error { return s.checkFrozen(ctx) }); err != nil {
		return fmt.Errorf("%w; nothing has moved, so repeat the command or run pgregent resume", err)
	}
	for _, op := range copyOps(s.snap, to.snap) { // one at a time, because backends limit the size of a transaction
		call, cancel := context.WithTimeout(ctx, dcsTimeout)
		_, err := to.store.Commit(call, dcs.Txn{Then: []dcs.Op{op}})
		cancel()
		if err != nil {
			return fmt.Errorf("copy the key %s: %w; nothing has moved, so repeat the command or run pgregent resume", op.Key, err)
		}
	}
	call, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	failover, _ := s.snap.Item(cluster.KeyFailover)
	_, err := s.store.Commit(call, dcs.Txn{
		If: []dcs.Cond{
			{Key: cluster.KeyConfig, Version: dcs.Version(s.clusterState.Config.Version)},
			{Key: cluster.KeyFailover, Version: failover.Version},
		},
		Then: []dcs.Op{dcs.Put(cluster.KeyDCSMove, []byte(to.config.DCSSectionName()))},
	})
	if errors.Is(err, dcs.ErrConflict) {
		return errors.New("the cluster was changed during the copy; nothing has moved, so repeat the command")
	}
	return err
}

// checkFrozen reads the cluster and returns an error unless the local member holds a lease that cannot expire, and no
// member is about to acquire it.
func (s *session) checkFrozen(ctx context.Context) error {
	if err := s.readCluster(ctx); err != nil {
		return err
	}
	c := s.clusterState
	item, _ := s.snap.Item(lease.KeyLease)
	record, err := lease.ParseRecord(item.Value)
	switch {
	case err != nil || record.State != lease.StateHeld || record.Holder != s.config.Name:
		return errors.New("the member does not hold the lease")
	case !c.Config.Pause || !record.Paused || slices.ContainsFunc(c.Members, func(m cluster.Member) bool { return !m.Pause }):
		return errors.New("not all members have applied the pause")
	case c.Failover.Requested():
		return errors.New("a switchover is pending; cancel it with pgregent flush switchover")
	}
	return nil
}

// copyOps returns the operations that replace the keys in to with the permanent keys in from.
func copyOps(from, to dcs.Snapshot) []dcs.Op {
	isCopied := func(item dcs.Item) bool {
		return item.Session == "" && item.Key != cluster.KeyDCSMove && item.Key != cluster.KeyDCSVoters
	}
	var ops []dcs.Op
	for _, item := range from.Items {
		if isCopied(item) {
			ops = append(ops, dcs.Put(item.Key, item.Value))
		}
	}
	for _, item := range to.Items {
		if _, replaced := from.Item(item.Key); item.Key == cluster.KeyDCSMove || !replaced && item.Key != cluster.KeyDCSVoters {
			ops = append(ops, dcs.Delete(item.Key))
		}
	}
	return ops
}

// leaveDCS makes the local agent exit, so that it restarts with the new file, and stops its etcd if previous has one.
func (a *app) leaveDCS(ctx context.Context, previous *config.Config) error {
	if _, err := a.DetachAgent(ctx, previous); err != nil {
		return fmt.Errorf("%w; repeat the command", err)
	}
	if e := previous.Embedded; e != nil {
		err := fileowner.Run(e.DataDir, func() error {
			if err := embedded.Stop(ctx, *e); err != nil {
				return err
			}
			_, err := embedded.PreserveData(*e)
			return errors.Join(err, embedded.SaveMembers(*e, nil))
		})
		if err != nil {
			return fmt.Errorf("stop the embedded etcd: %w; repeat the command", err)
		}
	}
	a.printOutcome("Success: the agent of %s has exited; unless systemd restarts it, start it now. "+
		"When pgregent list shows all members, run pgregent resume", previous.Name)
	return nil
}
