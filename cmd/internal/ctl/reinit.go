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

	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/cluster"
)

func (a *app) reinit() *cobra.Command {
	var o actionOptions
	var fromLeader, wait bool
	c := a.onMembers("reinit", "Copy a replica's data anew; what it has is set aside",
		func(ctx context.Context, s *session, names []string) error {
			members, err := s.selectMembers(names, "replica", o.force || o.isDryRun, "reinitialize")
			if err != nil {
				return err
			}
			if o.isDryRun {
				source := "the leader, or a running member with the tag clonefrom"
				if fromLeader {
					source = "the leader"
				}
				for _, m := range members {
					a.would("stop PostgreSQL on %s, set its data directory aside and copy %s", m.Name, source)
				}
				return nil
			}
			if err := a.confirmAction(o.force, members, "reinitialize", "", false); err != nil {
				return err
			}
			var started []cluster.Member
			for _, m := range members {
				if s.reinitOne(ctx, m, o.force, fromLeader) {
					started = append(started, m)
				}
			}
			if !wait {
				return nil
			}
			return s.awaitReinit(ctx, started)
		})
	c.Flags().BoolVar(&fromLeader, "from-leader", false, "copy from the leader")
	c.Flags().BoolVar(&wait, "wait", false, "wait until it is done")
	o.flags(a, c)
	return c
}

func (s *session) reinitOne(ctx context.Context, m cluster.Member, force, fromLeader bool) bool {
	a := s.app
	for again := force; ; {
		code, text, err := s.request(ctx, m, http.MethodPost, "/reinitialize",
			map[string]any{"force": again, "from_leader": fromLeader}, memberTimeout)
		if a.report("reinitialize", m, code, text, err) {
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

// awaitReinit waits until all members have finished or abandoned their reinitialization.
func (s *session) awaitReinit(ctx context.Context, members []cluster.Member) error {
	said := 0
	var dropped []error
	tick := time.NewTicker(2 * time.Second)
	defer tick.Stop()
	for len(members) > 0 {
		if said != len(members) {
			s.app.printLine("Waiting for reinitialize to complete on: %s", memberNames(members))
			said = len(members)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		members = slices.DeleteFunc(members, func(m cluster.Member) bool {
			_, text, err := s.request(ctx, m, http.MethodGet, "/patroni", nil, memberTimeout)
			var body struct {
				State    string `json:"state"`
				Pgregent *struct {
					Task     string   `json:"task"`
					Problems []string `json:"problems"`
				} `json:"pgregent"`
			}
			if err != nil || json.Unmarshal([]byte(text), &body) != nil || body.State == cluster.StateCreatingReplica {
				return false
			}
			if body.Pgregent != nil && body.Pgregent.Task != "" {
				return false // still stopping before the clone, or starting after it
			}
			if body.Pgregent != nil {
				for _, problem := range body.Pgregent.Problems {
					if strings.HasPrefix(problem, api.ReinitDropped) {
						dropped = append(dropped, fmt.Errorf("%s: %s", m.Name, problem))
						return true
					}
				}
			}
			s.app.printLine("Reinitialize is completed on: %s", m.Name)
			return true
		})
	}
	return errors.Join(dropped...)
}
