package ctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/dcs"
)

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
