package ctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/fileowner"
	"github.com/pgregent/pgregent/internal/rest"
)

// keyFailsafeSuspended exists while a recovery has turned failsafe_mode off, so that it is turned on again even if the
// command is killed and repeated.
const keyFailsafeSuspended = "failsafe_suspended"

// etcdRestartTimeout is how long the agent may take to restart etcd as the only voter.
const etcdRestartTimeout = time.Minute

func (a *app) dcsRecoverCommand() *cobra.Command {
	var lost []string
	var o actionOptions
	c := &cobra.Command{
		Use:   "recover --lost NAMES",
		Short: "Continue with the member on this machine after the embedded DCS has lost its majority",
		Long: `Make the running member on this machine the only voter of the embedded DCS, and the leader. Use this only if a majority
of the machines is lost for good, or for longer than you can wait.

The lost machines must be powered off or otherwise unable to start pgregent. If they run where they cannot reach this
member, there can be two primaries. Commits that only they have are lost. A lost member that reaches this one stops, and
does not start again until it has run pgregent member rejoin.`,
		Args: cobra.NoArgs,
	}
	c.Flags().StringSliceVar(&lost, "lost", nil, "`names` of all other members and witnesses, separated by commas; confirms that they are off")
	o.addFlags(a, c)
	c.RunE = func(c *cobra.Command, _ []string) error {
		s, err := a.localSession()
		if err != nil {
			return err
		}
		defer s.close()
		return s.recoverMajority(c.Context(), lost, o)
	}
	return c
}

// recoverMajority implements `pgregent dcs recover`. Every step checks what remains to be done, so the command can be
// repeated. See "Losing the majority of the embedded DCS" in docs/safety.md.
func (s *session) recoverMajority(ctx context.Context, lost []string, o actionOptions) error {
	a, name := s.app, s.config.Name
	others, err := s.checkRecoverable(ctx, lost)
	if err != nil {
		return fmt.Errorf("cannot recover on %s: %w", name, err)
	}
	names := strings.Join(lost, ", ")
	if o.isDryRun {
		a.printDryRun("remove %s from the embedded DCS without their consent, and make %s the leader", names, name)
		return nil
	}
	if !o.force {
		question := fmt.Sprintf("%s becomes the only voter and the leader. Commits that have not reached it are lost.\n"+
			"If a lost machine runs where it cannot reach %s, there can be two primaries.\n"+
			"Have you made sure that these machines are off: %s?", name, name, names)
		if err := a.confirmOrAbort(question, "Aborted recovery"); err != nil {
			return err
		}
		if others, err = s.checkRecoverable(ctx, lost); err != nil { // the prompt may have waited for long
			return fmt.Errorf("cannot recover on %s: %w", name, err)
		}
	}
	if len(others) > 0 {
		if err := becomeOnlyVoter(ctx, *s.config.Embedded); err != nil {
			return fmt.Errorf("restart the embedded etcd as the only voter: %w; see %s", err, s.config.Embedded.LogFile())
		}
	}
	a.printLine("%s is the only voter of the embedded DCS; waiting for it to become the leader", name)
	if err := retry(ctx, dcsTimeout, func() error { return s.open(ctx) }); err != nil {
		return err
	}
	timeout := 3*s.clusterState.Config.TTL + leaderChangeTimeout
	err = retry(ctx, timeout, func() error { return s.advanceToLeader(ctx, lost) })
	if err == nil {
		err = retry(ctx, dcsTimeout, func() error { return s.supersedeLostMembers(ctx) })
	}
	cleanup := context.WithoutCancel(ctx)
	if err = errors.Join(err, retry(cleanup, dcsTimeout, func() error { return s.resumeFailsafe(cleanup) })); err != nil {
		return fmt.Errorf("the DCS works again, but the recovery is incomplete; see pgregent explain, and repeat the command: %w", err)
	}
	if s.clusterState.Config.SynchronousModeStrict {
		a.printLine("Commits wait until a standby has joined, because synchronous_mode_strict is on.")
	}
	a.printOutcome("Success: %s is the leader. Add machines with pgregent join, or readmit a lost one with: "+
		"pgregent member rejoin --server %s", name, s.config.Embedded.ConnectAddress)
	return nil
}

// checkRecoverable verifies as much of the operator's statement as this machine can. It returns the other members of
// the embedded DCS.
func (s *session) checkRecoverable(ctx context.Context, lost []string) (others embedded.Members, err error) {
	c := s.config
	switch {
	case c.Embedded == nil:
		return nil, errExternalDCS
	case c.IsWitness():
		return nil, errors.New("a witness has no data; use a member with PostgreSQL, or restore a backup")
	case embedded.Removed(*c.Embedded):
		return nil, fmt.Errorf("%w, which continues elsewhere; run pgregent member rejoin", embedded.ErrRemoved)
	case slices.Contains(lost, c.Name):
		return nil, errors.New("--lost names this member itself")
	case !isListening(ctx, c.RestAPI.URL()):
		return nil, errors.New("its agent is not running; start it first")
	}
	members, err := embedded.ListMembers(ctx, *c.Embedded)
	if err != nil {
		return nil, err
	}
	others = slices.DeleteFunc(members, func(m embedded.Member) bool { return m.Name == c.Name })
	if len(others) > 0 {
		if client, err := embedded.Dial(ctx, *c.Embedded); err == nil {
			_ = client.Close()
			return nil, errors.New("the DCS has a quorum; remove a lost member with pgregent member remove")
		}
	}
	peers := s.lastKnownPeers(ctx)
	expected := namesOf(peers)
	for _, m := range others {
		expected = append(expected, etcdMemberName(m))
	}
	expected = slices.Compact(slices.Sorted(slices.Values(expected)))
	if len(lost) == 0 || slices.ContainsFunc(expected, func(name string) bool { return !slices.Contains(lost, name) }) {
		return nil, usageError{fmt.Errorf("--lost must name all other members (%s), to confirm that they are off",
			strings.Join(expected, ","))}
	}
	if err := checkEtcdOff(ctx, others); err != nil {
		return nil, err
	}
	for _, m := range peers { // An agent or a PostgreSQL can outlive its etcd.
		if isListening(ctx, m.APIURL) || isListening(ctx, m.ConnURL) {
			return nil, fmt.Errorf("%s is not off: its REST API or its PostgreSQL accepts connections; stop it first", m.Name)
		}
	}
	for _, name := range lost {
		if m, _ := others.Find(name); !m.Witness && !slices.Contains(namesOf(peers), name) {
			s.app.printLine("The address of the agent of %s is unknown, so it was not checked", name)
		}
	}
	return others, nil
}

// lastKnownPeers returns the other data members according to the local agent's copy of the DCS or, if it has not read
// the DCS since it started, the keys that it has saved.
func (s *session) lastKnownPeers(ctx context.Context) []cluster.Member {
	cached, _ := s.agentSnapshot(ctx)
	snap := cached.Snapshot()
	if len(snap.Items) == 0 {
		saved, _ := os.ReadFile(filepath.Join(s.config.StateDir(), dcsstate.KnownStateFile))
		snap = dcsstate.SavedSnapshot(saved)
	}
	state := cluster.FromSnapshot(snap)
	return slices.DeleteFunc(state.KnownMembers(true), func(m cluster.Member) bool { return m.Name == s.config.Name })
}

// agentSnapshot returns the local agent's copy of the DCS.
func (s *session) agentSnapshot(ctx context.Context) (rest.DCSSnapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	return s.client.DCSSnapshot(ctx, s.config.RestAPI.URL())
}

// supersedeLostMembers keeps a returning member from overwriting the DCS with what it remembers (rule R16).
func (s *session) supersedeLostMembers(ctx context.Context) error {
	if err := s.readCluster(ctx); err != nil {
		return err
	}
	call, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	txn, err := dcsstate.SupersedeTxn(s.snap)
	if err == nil {
		_, err = s.store.Commit(call, txn)
	}
	return err
}

// becomeOnlyVoter makes the agent restart its etcd without the other members, and waits until that serves requests.
func becomeOnlyVoter(ctx context.Context, e embedded.Config) error {
	return fileowner.Run(e.DataDir, func() error {
		if err := embedded.RestartAsNewCluster(ctx, e, etcdRestartTimeout); err != nil {
			return err
		}
		return retry(ctx, etcdRestartTimeout, func() error {
			client, err := embedded.DialURLs(ctx, e, []string{e.ClientURL()})
			if err != nil {
				return err
			}
			defer func() { _ = client.Close() }()
			members, err := client.Members(ctx)
			if err != nil {
				return err
			}
			known, _ := embedded.KnownMembers(e)
			if len(members) != 1 || len(known) != 1 {
				return errors.New("it still has other members")
			}
			return nil
		})
	})
}

// advanceToLeader takes the next step that makes the local member the leader. It returns nil when that is done, and
// otherwise an error that says what it is waiting for.
//
// It does what docs/tasks/repair.md prescribes if the leader and too many replicas have failed. The operator's
// confirmation replaces the failsafe votes of the lost members, and a manual failover accepts the loss of their WAL.
func (s *session) advanceToLeader(ctx context.Context, lost []string) error {
	if err := s.readCluster(ctx); err != nil {
		return err
	}
	c, name := s.clusterState, s.config.Name
	self, registered := c.Member(name)
	if !registered {
		return errors.New("the agent has not registered in the DCS")
	}
	if c.Config.FailsafeMode {
		err := s.setFailsafe(ctx, false, dcs.Put(keyFailsafeSuspended, []byte(name)))
		return errors.Join(errors.New("failsafe_mode is still in effect"), err)
	}
	switch {
	case c.Leader.Name == "" && !c.Failover.Requested():
		err := s.writeKey(ctx, cluster.KeyFailover, cluster.EncodeFailover(cluster.Failover{Candidate: name}), c.Failover.Version,
			errors.New("another switchover or failover request was made concurrently; nothing was changed"))
		return errors.Join(fmt.Errorf("the failover has not succeeded: %s", c.Failover.Refused), err)
	case c.Leader.Name != name:
		return errors.New("the member has not acquired the lease")
	case slices.ContainsFunc(lost, func(name string) bool { _, present := c.Member(name); return present }):
		return errors.New("the keys of the lost members have not expired")
	case c.Config.StandbyCluster:
		return nil
	case !c.Config.SynchronousModeStrict && slices.ContainsFunc(lost, c.Sync.IsVoter):
		return errors.New("commits still wait for a lost member")
	}
	status := s.fetchStatuses(ctx, []cluster.Member{self})[0]
	if status.Err != nil || status.Status.Pgregent == nil || !status.Status.Pgregent.Writable {
		return errors.Join(errors.New("PostgreSQL does not accept writes"), status.Err)
	}
	return nil
}

// resumeFailsafe turns failsafe_mode on again if a recovery has turned it off.
func (s *session) resumeFailsafe(ctx context.Context) error {
	if err := s.readCluster(ctx); err != nil {
		return err
	}
	if _, suspended := s.snap.Item(keyFailsafeSuspended); !suspended {
		return nil
	}
	return s.setFailsafe(ctx, true, dcs.Delete(keyFailsafeSuspended))
}

// setFailsafe sets failsafe_mode in the dynamic configuration, and applies marker in the same transaction.
func (s *session) setFailsafe(ctx context.Context, on bool, marker dcs.Op) error {
	have := s.clusterState.Config
	raw := cloneConfig(have.Raw)
	raw["failsafe_mode"] = on
	value := cluster.EncodeConfig(raw)
	author := dcs.Put(cluster.KeyConfigAuthor, cluster.EncodeConfigAuthor(s.app.changeAuthor(), have.Version, value))
	return s.writeKey(ctx, cluster.KeyConfig, value, have.Version, errors.New("the configuration was changed concurrently"),
		author, marker)
}
