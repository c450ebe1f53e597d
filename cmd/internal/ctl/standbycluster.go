package ctl

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/dynconfig"
)

// demoteClusterCommand returns the command that turns a cluster into a standby cluster.
func (a *app) demoteClusterCommand() *cobra.Command {
	var o actionOptions
	var host, restore, slot, next string
	var port int
	c := a.newClusterCommand("demote-cluster", "Convert the cluster to a standby cluster of another one",
		func(ctx context.Context, s *session) error {
			section := map[string]any{}
			for key, v := range map[string]string{"host": host, "restore_command": restore, "primary_slot_name": slot} {
				if v != "" {
					section[key] = v
				}
			}
			if port != 0 {
				section["port"] = port
			}
			if next != "" {
				return s.swapClusterRoles(ctx, o, next, section)
			}
			if host == "" && port == 0 && restore == "" {
				return errors.New("At least --host, --port or --restore-command should be specified")
			}
			return s.changeClusterRole(ctx, o, section)
		})
	c.Flags().StringVar(&host, "host", "", "comma-separated `hosts` of the remote cluster")
	c.Flags().IntVar(&port, "port", 0, "`port` of the remote cluster")
	c.Flags().StringVar(&restore, "restore-command", "", "`command` that fetches WAL from the remote cluster's archive")
	c.Flags().StringVar(&slot, "primary-slot-name", "", "replication `slot` to use on the remote primary")
	if !a.patronictlMode {
		c.Flags().StringVar(&next, "promote", "", "also promote the standby cluster that this configuration `file` describes")
	}
	o.addFlags(a, c)
	return c
}

// promoteClusterCommand returns the command that turns a standby cluster into a primary cluster.
func (a *app) promoteClusterCommand() *cobra.Command {
	var o actionOptions
	c := a.newClusterCommand("promote-cluster", "Promote a standby cluster so that it accepts writes",
		func(ctx context.Context, s *session) error { return s.changeClusterRole(ctx, o, nil) })
	o.addFlags(a, c)
	return c
}

// roleChange holds patronictl's wording and the leader's target role for a cluster demotion or promotion.
type roleChange struct{ verb, pastTense, noun, targetRole string }

// changeClusterRole writes the standby_cluster section, or removes it if section is nil, and waits until the leader has
// its new role.
func (s *session) changeClusterRole(ctx context.Context, o actionOptions, section map[string]any) error {
	a, name, leader := s.app, s.config.Scope, s.clusterState.Leader.Name
	r := roleChange{"promote", "promoted", "promotion", cluster.RolePrimary}
	var value any
	if section != nil {
		r, value = roleChange{"demote", "demoted", "demotion", cluster.RoleStandbyLeader}, section
	}
	m, _ := s.clusterState.Member(leader)
	switch {
	case leader == "":
		return fmt.Errorf("Cluster has no leader, %s is not possible", r.noun)
	case m.Role == r.targetRole:
		return errors.New("Cluster is already in the required state")
	case section != nil && s.pointsToOwnMember(section):
		return errors.New("the address belongs to a member of this cluster, which cannot follow itself")
	}
	if !o.skipTopology {
		a.printLine("Current cluster topology")
		if err := s.printMembers(false, "pretty"); err != nil {
			return err
		}
		if !a.patronictlMode && section != nil { // for a promotion, printMembers has already shown the risk
			s.printDemotionRisk(ctx, m)
		}
	}
	if o.isDryRun {
		a.printDryRun("set %s in the dynamic configuration, making %s the %s",
			cluster.PythonJSON(map[string]any{"standby_cluster": value}), leader, strings.ReplaceAll(r.targetRole, "_", " "))
		return nil
	}
	if !o.force {
		err := a.confirmOrAbort(fmt.Sprintf("Are you sure you want to %s %s cluster?", r.verb, name), "Aborted cluster "+r.noun)
		if err != nil {
			return err
		}
	}
	code, text, err := s.callMember(ctx, m, http.MethodPatch, "/config", map[string]any{"standby_cluster": value},
		memberTimeout)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("/config PATCH status code=%d, (%s)", code, text)
	}
	if err != nil {
		return fmt.Errorf("Failed to %s %s cluster: %w", r.verb, name, err)
	}
	if err := s.awaitRole(ctx, r, leader); err != nil {
		return err
	}
	return s.printMembers(false, "pretty")
}

// pointsToOwnMember reports whether the section points to a member of this cluster.
func (s *session) pointsToOwnMember(section map[string]any) bool {
	to := dynconfig.Parse(map[string]any{"standby_cluster": section}).Remote
	return slices.ContainsFunc(s.clusterState.Members, func(m cluster.Member) bool {
		host, port := m.HostPort()
		return port == to.Port && slices.Contains(strings.Split(to.Host, ","), host)
	})
}

// printDemotionRisk warns of possible data loss if no remote standby streams from the leader.
func (s *session) printDemotionRisk(ctx context.Context, leader cluster.Member) {
	at := s.fetchStatuses(ctx, []cluster.Member{leader})[0]
	remoteStandbys := slices.DeleteFunc(slices.Clone(at.Status.Streams), func(name string) bool {
		_, member := s.clusterState.Member(name)
		return member
	})
	if at.Err == nil && len(remoteStandbys) == 0 {
		s.app.printLine("Warning: no remote standby is streaming from %s.\n"+
			"  If the remote cluster already accepts writes, commits that exist only here are lost (their WAL is preserved).\n"+
			"  Otherwise it must receive the remaining WAL, from this cluster or the archive, before it is promoted.",
			leader.Name)
	}
}

// roleChangeTimeout bounds the wait for a cluster role change. It is long because restoring from an archive can be
// slow.
const roleChangeTimeout = 5 * time.Minute

// awaitRole waits until the leader has its new role and, after a demotion, until the former leader is running again.
func (s *session) awaitRole(ctx context.Context, r roleChange, before string) error {
	a := s.app
	const layout = "2006-01-02 15:04:05"
	tick := time.NewTicker(50 * time.Millisecond) // poll often: writes are unavailable
	defer tick.Stop()
	progress := newProgressDisplay(a)
	defer progress.erase()
	for end, nextReport := time.Now().Add(roleChangeTimeout), time.Now().Add(time.Second); ; {
		if err := s.readCluster(ctx); err != nil {
			return err
		}
		leaderName := s.clusterState.Leader.Name
		m, _ := s.clusterState.Member(leaderName)
		old, _ := s.clusterState.Member(before)
		if leaderName != "" && m.Role == r.targetRole && m.State == cluster.StateRunning &&
			(r.targetRole == cluster.RolePrimary || old.State == cluster.StateRunning) {
			progress.erase()
			a.printOutcome("%s cluster is successfully %s", time.Now().Format(layout), r.pastTense)
			return nil
		}
		if now := time.Now(); now.After(end) {
			return fmt.Errorf("the cluster is not %s after %v, but the configuration change remains in effect; "+
				"see pgregent list", r.pastTense, roleChangeTimeout)
		} else if now.After(nextReport) {
			nextReport = now.Add(time.Second)
			text := fmt.Sprintf("%s cluster is unlocked: %s, leader role: %s, leader state: %s", now.Format(layout),
				roleTitle(fmt.Sprint(leaderName == "")), m.Role, m.State)
			if r.targetRole != cluster.RolePrimary && leaderName != "" && leaderName != before && old.State != "" {
				text += ", previous leader state: '" + old.State + "'"
			}
			progress.erase()
			a.printLine("%s", text)
			if !a.patronictlMode && old.Name != "" { // it may have to be rewound or cloned
				call, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
				progress.show(s.pollTasks(call, admin.Member{Name: old.Name, APIURL: old.APIURL}))
				cancel()
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// describePromotionLoss describes the WAL that promoting a standby cluster would lose, as last known to its leader. It
// returns "" if c is not a standby cluster or its leader runs Patroni, which does not publish this.
func describePromotionLoss(c cluster.Cluster) string {
	m, ok := c.Member(c.Leader.Name)
	out, r := m.Remote, c.Config.Remote
	if !ok || !c.Config.StandbyCluster || m.Pgregent == "" {
		return ""
	}
	if r.Host == "" {
		return "This standby cluster replicates from a WAL archive; a promotion loses WAL that has not been archived"
	}
	missingBytes, localLSN := uint64(0), max(m.Location, m.ReceiveLSN)
	if out.End > localLSN {
		missingBytes = uint64(out.End - localLSN)
	}
	source := fmt.Sprintf("This standby cluster replicates from %s port %d", r.Host, r.Port)
	switch {
	case out.End == 0:
		return source + ", which has not responded yet; the data loss of a promotion is unknown"
	case !out.UnreachableSince.IsZero():
		return fmt.Sprintf("%s, which has been unreachable since %s; a promotion loses %d bytes of WAL and everything "+
			"written there since", source, out.UnreachableSince.Format(time.DateTime+" MST"), missingBytes)
	case out.Replica:
		return fmt.Sprintf("%s, which is read-only; a promotion waits for the remaining %d bytes of WAL", source, missingBytes)
	}
	return fmt.Sprintf("%s, which accepts writes; a promotion now loses %d bytes of WAL and all later writes there. "+
		"For a planned switchover, demote that cluster first", source, missingBytes)
}
