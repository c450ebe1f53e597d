package ctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/humanize"
	"github.com/pgregent/pgregent/internal/policy"
)

func (a *app) upgradeCommand() *cobra.Command {
	var r api.UpgradeRequest
	var force bool
	c := a.newClusterCommand("upgrade", "Upgrade the cluster to a later major version of PostgreSQL",
		func(ctx context.Context, s *session) error { return s.upgrade(ctx, r, force) })
	c.PreRunE = func(*cobra.Command, []string) error {
		if err := r.Validate(); err != nil {
			return usageError{errors.New(upgradeFlagNames.Replace(err.Error()))}
		}
		return nil
	}
	f := c.Flags()
	f.IntVar(&r.To, "to", 0, "the major `version` to upgrade to")
	f.StringVar(&r.BinDir, "bin-dir", "", "`directory` of that version's programs on all members (default: search)")
	f.BoolVar(&r.DryRun, "dry-run", false, "only run the preflight checks and predict the outage")
	f.StringVar(&r.Keep, "keep", "", "leave this `member` stopped on the old version, as a last resort")
	f.BoolVar(&r.Cancel, "cancel", false, "abandon the upgrade in progress, unless it has been committed")
	f.BoolVar(&r.Cleanup, "cleanup", false, "remove the files of the old version, and clone a member that was kept")
	f.StringVar(&r.RevertTo, "revert-to", "", "make this `member` of the old version the leader; loses every commit since the upgrade")
	f.BoolVar(&r.AllowLag, "allow-lag", false, "with --revert-to, accept a member that also lacks commits from before the upgrade")
	f.BoolVar(&force, "force", false, "do not ask for confirmation")
	return c
}

// upgradeFlagNames translates the fields in a message of api.UpgradeRequest.Validate to flags.
var upgradeFlagNames = strings.NewReplacer("allow_lag", "--allow-lag", "bin_dir", "--bin-dir", "dry_run", "--dry-run", "revert_to", "--revert-to",
	"keep", "--keep", "cancel", "--cancel", "cleanup", "--cleanup", "to:", "--to:", "to,", "--to,", "require to", "require --to")

func (s *session) upgrade(ctx context.Context, r api.UpgradeRequest, force bool) error {
	a := s.app
	if r.To != 0 {
		s.warnOfImpact(ctx, interruptAll(s.clusterState.Members, upgraded))
	}
	if question := upgradeQuestion(r, s.config.Scope); question != "" && !force {
		if err := a.confirmOrAbort(question, "aborted; nothing was changed"); err != nil {
			return err
		}
	}
	u, err := s.requestUpgrade(ctx, r)
	switch {
	case err != nil:
		return err
	case r.Cancel:
		a.printOutcome("The upgrade is canceled. The cluster stays on the old version.")
		return nil
	case r.Cleanup:
		return s.awaitCleanup(ctx)
	case r.RevertTo != "":
		return s.awaitRevert(ctx, r.RevertTo)
	}
	return s.awaitUpgrade(ctx, u.ID)
}

// upgradeQuestion returns the prompt for a request, or "" if it needs no confirmation.
func upgradeQuestion(r api.UpgradeRequest, scope string) string {
	switch {
	case r.Cleanup:
		return "Remove the files of the old version on all members? A member that was kept on it is cloned."
	case r.AllowLag:
		return fmt.Sprintf("Return to the old version on %s? Every commit that it lacks is lost, even from before the upgrade.", r.RevertTo)
	case r.RevertTo != "":
		return fmt.Sprintf("Return to the old version on %s? Every commit since the upgrade is lost.", r.RevertTo)
	case r.Cancel || r.DryRun:
		return ""
	}
	return fmt.Sprintf("Upgrade cluster %s to PostgreSQL %d? It accepts no writes while pg_upgrade runs.", scope, r.To)
}

// requestUpgrade sends the request to the first member that responds.
func (s *session) requestUpgrade(ctx context.Context, r api.UpgradeRequest) (u cluster.Upgrade, err error) {
	method, body := http.MethodPost, any(r)
	if r.Cancel {
		method, body = http.MethodDelete, nil
	}
	err = errors.New("no member runs pgregent; members that run Patroni cannot take part in the upgrade")
	for _, m := range s.membersLeaderFirst() {
		if m.Pgregent == "" {
			continue
		}
		code, text, callErr := s.callMember(ctx, m, method, "/upgrade", body, memberTimeout)
		switch {
		case callErr != nil:
			err = callErr
		case code != http.StatusAccepted:
			return u, fmt.Errorf("%s refused the request: %s", m.Name, text)
		default:
			return u, json.Unmarshal([]byte(text), &u)
		}
	}
	return u, err
}

// pollUpgrade reads the cluster until done returns true, and prints each new step. It outlasts a DCS outage, as the
// members do.
func (s *session) pollUpgrade(ctx context.Context, done func(c cluster.Cluster) bool) error {
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for printed := ""; ; {
		err := s.readCluster(ctx)
		step := describeUpgrade(s.clusterState)
		switch {
		case err != nil:
			step = "the DCS is unreachable; waiting for it"
		case done(s.clusterState):
			return nil
		}
		if step != printed && ctx.Err() == nil {
			s.app.printLine("%s %s", time.Now().Format(time.TimeOnly), step)
			printed = step
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("stopped waiting; the members continue, and `pgregent list` shows their progress: %w", ctx.Err())
		case <-tick.C:
		}
	}
}

func (s *session) awaitUpgrade(ctx context.Context, id string) error {
	if err := s.pollUpgrade(ctx, func(c cluster.Cluster) bool { return c.Upgrade.ID != id || !c.Upgrade.Active() }); err != nil {
		return err
	}
	a, u := s.app, s.clusterState.Upgrade
	if u.ID != id {
		return errors.New("the record of the upgrade in the DCS was replaced; run `pgregent list`")
	}
	for _, warning := range u.Warnings {
		a.printPlanWarning(warning)
	}
	switch u.State {
	case cluster.UpgradeChecked:
		a.printOutcome("The cluster can be upgraded to PostgreSQL %d. Predicted write outage: %s.", u.To, humanize.Duration(u.PredictedOutage))
	case cluster.OperationDone:
		if old := membersInUpgradeState(s.clusterState, cluster.MemberOld); len(old) > 0 {
			return fmt.Errorf("the leader runs PostgreSQL %d, but these members do not yet: %s; see `pgregent list`", u.To,
				strings.Join(old, ", "))
		}
		a.printOutcome("The cluster runs PostgreSQL %d.", u.To)
		a.printLine("Next, set postgresql.bin_dir in the configuration files, take a backup, and run `pgregent upgrade --cleanup`.")
	case cluster.UpgradeReverted:
		return fmt.Errorf("the upgrade was reverted to %s", u.RevertTo)
	default:
		return fmt.Errorf("the cluster stays on the old version:\n  %s", strings.Join(u.Errors, "\n  "))
	}
	return nil
}

func (s *session) awaitCleanup(ctx context.Context) error {
	err := s.pollUpgrade(ctx, func(c cluster.Cluster) bool {
		return len(membersInUpgradeState(c, cluster.MemberUpgraded, cluster.MemberKept, cluster.MemberOld)) == 0
	})
	if err == nil {
		s.app.printOutcome("The files of the old version are removed on all running members.")
	}
	return err
}

func (s *session) awaitRevert(ctx context.Context, member string) error {
	err := s.pollUpgrade(ctx, func(c cluster.Cluster) bool {
		leader, _ := c.Member(c.Leader.Name)
		return leader.Role == cluster.RolePrimary && leader.State == cluster.StateRunning
	})
	switch {
	case err != nil:
		return err
	case s.clusterState.Upgrade.State != cluster.UpgradeReverted:
		return fmt.Errorf("nothing was reverted, because %s became the leader on the new version", s.clusterState.Leader.Name)
	}
	s.app.printOutcome("The cluster is back on the old version, with the data of %s.", member)
	return nil
}

// membersInUpgradeState returns the names of the members that are in one of the states.
func membersInUpgradeState(c cluster.Cluster, states ...cluster.MemberUpgradeState) (names []string) {
	for _, m := range c.Members {
		if slices.Contains(states, m.Upgrade.State) {
			names = append(names, m.Name)
		}
	}
	return names
}

// describeUpgrade says what the major upgrade is doing or waiting for. It returns "" if nothing is left to do.
func describeUpgrade(c cluster.Cluster) string {
	u := c.Upgrade
	var parts []string
	add := func(format string, states ...cluster.MemberUpgradeState) {
		if names := membersInUpgradeState(c, states...); len(names) > 0 {
			parts = append(parts, fmt.Sprintf(format, strings.Join(names, ", ")))
		}
	}
	old := membersInUpgradeState(c, cluster.MemberKept, cluster.MemberOld)
	switch {
	case u.State == cluster.UpgradePreflight:
		parts = []string{fmt.Sprintf("preflight checks for PostgreSQL %d", u.To)}
		add("waiting for %s", cluster.MemberChecking)
	case u.State == cluster.UpgradeCutover:
		return fmt.Sprintf("cutover to PostgreSQL %d: %s runs pg_upgrade (predicted outage: %s)", u.To, u.Leader,
			humanize.Duration(u.PredictedOutage))
	case u.Committed() && c.Leader.Name == "" && u.RevertTo != "":
		return "returning to the old version on " + u.RevertTo + " once the lease has expired"
	case u.Committed() && c.Leader.Name == "" && len(old) > 0:
		return fmt.Sprintf("the upgrade to PostgreSQL %d is committed, so members of the old version (%s) cannot be promoted; %s",
			u.To, strings.Join(old, ", "), policy.UpgradeOutageRemedy(c))
	case u.State == cluster.UpgradeCommitted:
		parts = []string{fmt.Sprintf("PostgreSQL %d is committed; starting the members and updating extensions and statistics", u.To)}
		add("still on the old version: %s", cluster.MemberOld)
	case u.Cleanup:
		add("removing the files of the old version on %s", cluster.MemberUpgraded, cluster.MemberKept, cluster.MemberOld)
	default:
		add("still on the old version: %s", cluster.MemberOld)
		add("%s is kept on the old version", cluster.MemberKept)
		add("the files of the old version remain on %s until `pgregent upgrade --cleanup`", cluster.MemberUpgraded)
	}
	return strings.Join(parts, "; ")
}
