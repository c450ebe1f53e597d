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
	"github.com/pgregent/pgregent/postgres"
)

func (a *app) reinitCommand() *cobra.Command {
	var o actionOptions
	var fromLeader, wait bool
	c := a.newMembersCommand("reinit", "Reinitialize replicas from a new base backup",
		func(ctx context.Context, s *session, names []string) error {
			members, err := s.selectRecords(names, "replica", o.force || o.isDryRun, "reinitialize")
			if err != nil {
				return err
			}
			if o.isDryRun {
				source := "the leader, or a running member tagged clonefrom"
				if fromLeader {
					source = "the leader"
				}
				for _, m := range members {
					a.printDryRun("stop PostgreSQL on %s, preserve its data directory and clone %s", m.Name, source)
				}
				return nil
			}
			if err := a.confirmAction(o.force, members, "reinitialize", "", false); err != nil {
				return err
			}
			var started []cluster.Member
			for _, m := range members {
				if s.reinitMember(ctx, m, o.force, fromLeader) {
					started = append(started, m)
				}
			}
			if !wait {
				return nil
			}
			return s.awaitReinit(ctx, started)
		})
	c.Flags().BoolVar(&fromLeader, "from-leader", false, "clone the leader even if another member is tagged clonefrom")
	c.Flags().BoolVar(&wait, "wait", false, "wait for completion and show the progress")
	o.addFlags(a, c)
	return c
}

func (s *session) reinitMember(ctx context.Context, m cluster.Member, force, fromLeader bool) bool {
	a := s.app
	for again := force; ; {
		code, text, err := s.callMember(ctx, m, http.MethodPost, "/reinitialize",
			map[string]any{"force": again, "from_leader": fromLeader}, memberTimeout)
		if a.printResponse("reinitialize", m, code, text, err) {
			return true
		}
		if force || !strings.HasSuffix(text, " already in progress") {
			return false
		}
		if again, err = a.confirm("Do you want to cancel it and reinitialize anyway?"); err != nil || !again {
			return false
		}
	}
}

// awaitReinit waits until all members have finished or abandoned their reinitialization. It gives up on a member that
// has not reported its status for twice the ttl.
func (s *session) awaitReinit(ctx context.Context, members []cluster.Member) error {
	printed := 0
	var failures []error
	unreachableTimeout := 2 * s.clusterState.Config.TTL
	respondedAt := map[string]time.Time{}
	for _, m := range members {
		respondedAt[m.Name] = time.Now()
	}
	progress := newProgressDisplay(s.app)
	defer progress.erase()
	tick := time.NewTicker(2 * time.Second)
	defer tick.Stop()
	for len(members) > 0 {
		if printed != len(members) {
			progress.erase()
			s.app.printLine("Waiting for reinitialize to complete on: %s", memberNames(members))
			printed = len(members)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		var tasks []memberTask
		members = slices.DeleteFunc(members, func(m cluster.Member) bool {
			_, text, err := s.callMember(ctx, m, http.MethodGet, "/patroni", nil, memberTimeout)
			var body struct {
				State    string `json:"state"`
				Pgregent *struct {
					Task     string             `json:"task"`
					Problems []string           `json:"problems"`
					Progress *postgres.Progress `json:"task_progress"`
				} `json:"pgregent"`
			}
			if err == nil {
				err = json.Unmarshal([]byte(text), &body)
			}
			if err != nil {
				if time.Since(respondedAt[m.Name]) < unreachableTimeout {
					return false
				}
				err = fmt.Errorf("%s has not reported its status for %v (%w); check its host and agent, then run pgregent list",
					m.Name, unreachableTimeout, err)
				s.app.outcome.setMemberOutcome(memberOutcome{Name: m.Name, Message: err.Error()})
				failures = append(failures, err)
				return true
			}
			respondedAt[m.Name] = time.Now()
			if p := body.Pgregent; p != nil && p.Task != "" { // includes the stop before the clone and the start after it
				tasks = append(tasks, memberTask{m.Name, p.Task, p.Progress})
				return false
			}
			if body.State == cluster.StateCreatingReplica {
				return false
			}
			if body.Pgregent != nil {
				for _, problem := range body.Pgregent.Problems {
					if strings.HasPrefix(problem, api.ReinitDroppedPrefix) {
						s.app.outcome.setMemberOutcome(memberOutcome{Name: m.Name, Message: problem})
						failures = append(failures, fmt.Errorf("%s: %s", m.Name, problem))
						return true
					}
				}
			}
			progress.erase()
			s.app.printMemberOutcome(m, true, "Reinitialize is completed on: %s", m.Name)
			return true
		})
		progress.show(tasks)
	}
	return errors.Join(failures...)
}
