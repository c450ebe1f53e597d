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

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/rest"
)

func (a *app) historyCommand() *cobra.Command {
	var format string
	var phases bool
	c := a.newReadOnlyCommand("history", "Show the history of leader changes and timelines",
		func(ctx context.Context, s *session) error {
			if phases {
				return s.printOperations(ctx, format)
			}
			t := table{columns: []string{"TL", "LSN", "Reason", "Timestamp", "New Leader"},
				rightAlignedColumns: []string{"TL", "LSN"}}
			for _, l := range s.clusterState.History.Lines {
				t.rows = append(t.rows, []any{l.Timeline, uint64(l.LSN), l.Reason, l.At, l.NewLeader})
			}
			return t.print(a.Out, format, "\t")
		})
	c.Flags().StringVarP(&format, "format", "f", "pretty", "output `format`: "+outputFormats)
	if !a.patronictlMode {
		c.Flags().BoolVar(&phases, "phases", false, "show the members' recent operations and the duration of each phase")
	}
	return c
}

// printOperations prints the recent operations of all reachable members, oldest first.
func (s *session) printOperations(ctx context.Context, format string) error {
	type line struct {
		member string
		rest.Operation
	}
	var all []line
	for _, m := range s.clusterState.Members {
		code, text, err := s.callMember(ctx, m, http.MethodGet, "/operations", nil, memberTimeout)
		var ops []rest.Operation
		if err == nil && code == http.StatusOK {
			err = json.Unmarshal([]byte(text), &ops)
		}
		if err == nil && code != http.StatusOK {
			err = fmt.Errorf("status code %d (Patroni members do not record operations)", code)
		}
		if err != nil {
			fmt.Fprintf(s.app.Err, "warning: cannot read the operations of %s: %v\n", m.Name, err)
			continue
		}
		for _, o := range ops {
			all = append(all, line{m.Name, o})
		}
	}
	slices.SortStableFunc(all, func(a, b line) int { return a.Began.Compare(b.Began) })
	t := table{columns: []string{"Start", "Member", "Operation", "Seconds", "Phases"},
		rightAlignedColumns: []string{"Seconds"}}
	for _, l := range all {
		var parts []string
		for _, p := range l.Phases {
			parts = append(parts, fmt.Sprintf("%s %.3f", p.Name, time.Duration(p.Took).Seconds()))
		}
		t.rows = append(t.rows, []any{l.Began.UTC().Format("2006-01-02 15:04:05.000"), l.member, l.Kind,
			fmt.Sprintf("%.3f", time.Duration(l.Took).Seconds()), strings.Join(parts, ", ")})
	}
	return t.print(s.app.Out, format, "\t")
}

func (a *app) versionCommand() *cobra.Command {
	c := &cobra.Command{Use: "version [CLUSTER] [MEMBER...]",
		Short: "Show the version of pgregent and, if a cluster is named, of its members"}
	c.RunE = func(c *cobra.Command, args []string) error {
		a.jsonResult = versionReport{Pgregent: a.Version}
		if a.patronictlMode {
			a.printLine("patronictl version %s", cluster.ProtocolVersion)
		} else {
			a.printLine("pgregent %s", a.Version)
		}
		if len(args) == 0 {
			return nil
		}
		a.printLine("")
		return a.forEachClusterReadOnly(c.Context(), args[:1],
			func(s *session) error { return s.printVersions(c.Context(), args[1:]) })
	}
	return a.withJSON(c)
}

// versionReport is the result of the version command.
type versionReport struct {
	Pgregent string          `json:"pgregent"`
	Members  []memberVersion `json:"members,omitempty"`
}

type memberVersion struct {
	Name       string `json:"name"`
	Pgregent   string `json:"pgregent,omitempty"`
	Patroni    string `json:"patroni,omitempty"` // for pgregent, the version that it is compatible with
	PostgreSQL string `json:"postgresql,omitempty"`
	Error      string `json:"error,omitempty"`
}

// printVersions prints the versions of the named members, or of all members if names is empty.
func (s *session) printVersions(ctx context.Context, names []string) error {
	a := s.app
	members := slices.DeleteFunc(s.clusterState.Members, func(m cluster.Member) bool {
		return m.APIURL == "" || len(names) > 0 && !slices.Contains(names, m.Name)
	})
	result := versionReport{Pgregent: a.Version}
	for _, o := range s.fetchStatuses(ctx, members) {
		if o.Err != nil {
			result.Members = append(result.Members, memberVersion{Name: o.Member, Error: o.Err.Error()})
			a.printLine("%s: failed to get version: %v", o.Member, o.Err)
			continue
		}
		v := memberVersion{Name: o.Member, Patroni: o.Status.Version}
		text := "Patroni " + v.Patroni
		if o.Status.Pgregent != nil && !a.patronictlMode {
			v.Pgregent = o.Status.Pgregent.Version
			text = "pgregent " + v.Pgregent + " (compatible with " + text + ")"
		}
		if n := o.Status.ServerVersion; n != 0 {
			v.PostgreSQL = fmt.Sprintf("%d.%d", n/10000, n%10000)
			text += " PostgreSQL " + v.PostgreSQL
		}
		result.Members = append(result.Members, v)
		a.printLine("%s: %s", v.Name, text)
	}
	a.jsonResult = result
	return nil
}

func (a *app) removeCommand() *cobra.Command {
	var o actionOptions
	format := "pretty"
	c := newPerClusterCommand("remove", "Delete all keys of a cluster from the DCS", a.forEachClusterOrMoved,
		func(ctx context.Context, s *session) error {
			if err := s.printMembers(false, format); err != nil {
				return err
			}
			if o.isDryRun {
				a.printDryRun("delete all keys under /%s/%s; a running leader would be demoted",
					strings.Trim(s.config.Namespace, "/"), s.config.Scope)
				return nil
			}
			if err := s.confirmRemove(s.config.Scope); err != nil {
				return err
			}
			return s.deleteClusterKeys(ctx)
		})
	c.Use, c.Args = "remove CLUSTER", cobra.ExactArgs(1)
	if a.patronictlMode {
		c.Flags().StringVarP(&format, "format", "f", "pretty", "output `format`: "+outputFormats)
	}
	o.addDryRunFlag(a, c)
	return c
}

func (s *session) confirmRemove(name string) error {
	a := s.app
	const confirmation = "Yes I am aware"
	for _, q := range [][3]string{
		{"Please confirm the cluster name to remove", name, "Cluster names specified do not match"},
		{fmt.Sprintf("You are about to remove all information in DCS for %s, please type: %q", name, confirmation), confirmation,
			fmt.Sprintf("You did not exactly type %q", confirmation)},
		{"This cluster currently is healthy. Please specify the leader name to continue", s.clusterState.Leader.Name,
			"You did not specify the current leader of the cluster"},
	} {
		if q[1] == "" {
			continue // the cluster has no leader
		}
		answer, err := a.prompt(q[0], "")
		if err != nil {
			return err
		}
		if answer != q[1] {
			return errors.New(q[2])
		}
	}
	return nil
}

// deleteClusterKeys deletes all current keys of the cluster. A running member may create new ones concurrently.
func (s *session) deleteClusterKeys(ctx context.Context) error {
	call, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	snap, err := s.store.Read(call)
	if err != nil {
		return err
	}
	var txn dcs.Txn
	for _, it := range snap.Items {
		txn.Then = append(txn.Then, dcs.Delete(it.Key))
	}
	if len(txn.Then) == 0 {
		return nil
	}
	_, err = s.store.Commit(call, txn)
	return err
}
