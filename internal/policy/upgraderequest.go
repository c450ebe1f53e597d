package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/dynconfig"
)

// The functions in this file turn an operator's request into the next upgrade record. Their errors say why the state of
// the cluster does not allow the request. The caller writes the record by compare-and-swap.

// BeginUpgrade completes u, which holds the request, its ID and the leader's epoch.
func BeginUpgrade(c cluster.Cluster, u cluster.Upgrade) (cluster.Upgrade, error) {
	leader, _ := c.Member(c.Leader.Name)
	_, keptExists := c.Member(u.Keep)
	switch why := cmp.Or(WhyExcluded(c, OpUpgrade, u.RequestedAt), whyNotUpgradable(c, c.Config.Dynamic)); {
	case why != "":
		return u, errors.New(why)
	case leader.Role != cluster.RolePrimary || leader.State != cluster.StateRunning || !c.Initialize.Valid():
		return u, errors.New("the cluster has no running primary")
	case u.Keep != "" && (!keptExists || u.Keep == leader.Name):
		return u, fmt.Errorf("keep: %q is not a standby of this cluster", u.Keep)
	}
	syncCandidates := 0
	for _, m := range c.Members {
		u.Members = append(u.Members, m.Name)
		switch {
		case m.Upgrade.State == cluster.MemberUpgraded || m.Upgrade.State == cluster.MemberKept || m.Upgrade.State == cluster.MemberOld:
			return u, fmt.Errorf("%s still has the old files of the previous upgrade; run `pgregent upgrade --cleanup` first", m.Name)
		case m.Name == leader.Name:
		case m.ApplyDelay > MaxReplayLag:
			return u, fmt.Errorf("%s has a recovery_min_apply_delay of %v, but every standby must replay all WAL at the cutover; "+
				"remove the setting for the upgrade and reload, or stop its agent, and it is cloned when it returns", m.Name, m.ApplyDelay)
		case m.ReplicationState != cluster.ReplicationStreaming:
			return u, fmt.Errorf("%s is not streaming; wait until it is, or stop its agent, and it is cloned when it returns", m.Name)
		case maySynchronize(c, m) && m.Name != u.Keep:
			syncCandidates++
		}
	}
	if c.Config.SynchronousMode != "" && c.Config.SynchronousModeStrict && syncCandidates == 0 {
		return u, errors.New("synchronous_mode_strict is on, and no upgraded standby could become synchronous, so commits would " +
			"block; add a standby, or keep none on the old version")
	}
	u.State, u.Leader, u.OldSystemID = cluster.UpgradePreflight, leader.Name, c.Initialize.SystemID
	return u, nil
}

// whyNotUpgradable returns why an upgrade may neither begin nor be committed, or "".
func whyNotUpgradable(c cluster.Cluster, d dynconfig.Dynamic) string {
	patroni := slices.IndexFunc(c.Members, func(m cluster.Member) bool { return m.Pgregent == "" })
	switch {
	case patroni >= 0:
		return c.Members[patroni].Name + " runs Patroni, which cannot take part in the upgrade; migrate it to pgregent first"
	case d.Pause:
		return "the cluster is paused; run `pgregent resume` first"
	case d.StandbyCluster:
		return "a standby cluster cannot be upgraded; upgrade the cluster that it follows, and create it again"
	}
	return whyMustYield(c, OpUpgrade)
}

// CancelUpgrade fails an upgrade that has not reached its commit point.
func CancelUpgrade(c cluster.Cluster) (cluster.Upgrade, error) {
	switch u := c.Upgrade; {
	case u.Cancelable():
		return u.Fail("it was canceled"), nil
	case u.Active():
		return u, errors.New("the upgrade has been committed and can no longer be canceled")
	}
	return c.Upgrade, errors.New("no upgrade is in progress")
}

// CleanUpUpgrade tells the members to remove the files of the old version. A member that was kept on it is cloned.
func CleanUpUpgrade(c cluster.Cluster) (cluster.Upgrade, error) {
	u := c.Upgrade
	switch {
	case u.Active():
		return u, errors.New("the upgrade is still in progress; `pgregent list` shows what it is waiting for")
	case c.Leader.Name == "":
		return u, errors.New("the cluster has no leader, so the old files may still be needed")
	}
	u.Cleanup = true
	return u, nil
}

// RevertUpgrade tells a member that still has the old version to become the leader, once the lease has expired. With
// allowLag, the member may also lack commits from before the upgrade.
func RevertUpgrade(c cluster.Cluster, member string, allowLag bool) (cluster.Upgrade, error) {
	u := c.Upgrade
	m, _ := c.Member(member)
	switch {
	case !u.Committed():
		return u, errors.New("no upgrade has been committed, so there is nothing to revert")
	case c.Leader.Name != "":
		return u, fmt.Errorf("%s is the leader on the new version; stop the agents of all upgraded members first", c.Leader.Name)
	case m.Upgrade.State != cluster.MemberOld && m.Upgrade.State != cluster.MemberKept:
		return u, fmt.Errorf("%q is not a running member that still has the old version", member)
	case !m.Upgrade.Complete && !allowLag:
		return u, fmt.Errorf("%s lacks commits from before the upgrade; choose another member, or accept that loss too with "+
			"--allow-lag (allow_lag in the REST API)", member)
	}
	u.RevertTo = member
	return u, nil
}
