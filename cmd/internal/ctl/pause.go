package ctl

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/internal/cluster"
)

func (a *app) pauseCommand(on bool) *cobra.Command {
	use, short := "resume", "Leave maintenance mode and enable automatic failover"
	if on {
		use, short = "pause", "Enter maintenance mode and disable automatic failover"
	}
	var o actionOptions
	var wait bool
	c := a.newClusterCommand(use, short, func(ctx context.Context,
		s *session) error {
		return s.setPaused(ctx, on, wait, o.isDryRun)
	})
	c.Flags().BoolVar(&wait, "wait", false, "wait until all members have applied the change")
	o.addDryRunFlag(a, c)
	return c
}

func (s *session) setPaused(ctx context.Context, on, wait, dry bool) error {
	a := s.app
	word, state := "resume", "resumed"
	if on {
		word, state = "pause", "paused"
	}
	if s.clusterState.Config.Pause == on {
		if on {
			return errors.New("Cluster is already paused")
		}
		return errors.New("Cluster is not paused")
	}
	if name := upgradedPrimary(s.clusterState); name != "" && !on {
		return fmt.Errorf("the primary on %s has another system identifier than the cluster, so resuming would stop it; if it "+
			"is the result of pg_upgrade, delete the initialize key from the DCS first, and otherwise stop it", name)
	}
	if dry {
		if on {
			a.printDryRun("pause the cluster: no member is promoted, started or stopped automatically, and fencing is off")
		} else {
			a.printDryRun("resume the cluster: fencing and automatic failover are enabled, and stopped servers are started")
		}
		return nil
	}
	var value any
	if on {
		value = true
	}
	for _, m := range s.membersLeaderFirst() {
		code, text, err := s.callMember(ctx, m, http.MethodPatch, "/config", map[string]any{"pause": value}, memberTimeout)
		switch {
		case err != nil:
			fmt.Fprintf(a.Err, "Member %s is not accessible: %v\n", m.Name, err)
			continue
		case code != http.StatusOK:
			a.printMemberOutcome(m.Name, false, "Failed: %s cluster management status code=%d, (%s)", word, code, text)
		case wait:
			return s.awaitPause(ctx, on, word, state)
		default:
			a.printOutcome("Success: cluster management is %s", state)
		}
		return nil
	}
	return errors.New("Can not find accessible cluster member")
}

// upgradedPrimary returns a member that runs a primary which the initialize key does not describe, or "".
func upgradedPrimary(c cluster.Cluster) string {
	for _, m := range c.Members {
		isForeign := c.Initialize.Valid() && m.DataMajor != 0
		if isForeign && m.Role == cluster.RolePrimary && (c.Leader.Name == "" || c.Leader.Name == m.Name) {
			return m.Name
		}
	}
	return ""
}

// awaitPause waits for every member to publish the requested pause state. patronictl waits for loop_wait. pgregent
// treats a timeout as an error, so it also allows the key of a failed member to expire.
func (s *session) awaitPause(ctx context.Context, on bool, word, state string) error {
	a, limit := s.app, s.clusterState.Config.LoopWait
	if !a.patronictlMode {
		limit += s.clusterState.Config.TTL
	}
	known := map[string]bool{}
	for _, m := range s.clusterState.Members {
		known[m.Name] = m.APIURL != ""
	}
	a.printLine("'%s' request sent, waiting until it is recognized by all nodes", word)
	tick := time.NewTicker(250 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(limit + time.Second); ; {
		if err := s.readCluster(ctx); err != nil {
			return err
		}
		var missing []string
		for _, m := range s.clusterState.Members {
			if known[m.Name] && m.Pause != on {
				missing = append(missing, m.Name)
			}
		}
		switch {
		case len(missing) == 0:
			a.printOutcome("Success: cluster management is %s", state)
			return nil
		case time.Now().After(end):
			a.printLine("%s members didn't recognized pause state after %d seconds", strings.Join(missing, ", "),
				int(limit.Seconds()))
			return a.unlessPatronictl(fmt.Errorf("the cluster is %s, but not all members have confirmed it", state))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}
