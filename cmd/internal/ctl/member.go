package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/cmd/internal/lifecycle"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/pki"
)

// memberCommand returns the command that groups the operations on a cluster's membership. patronictl has no equivalent.
func (a *app) memberCommand() *cobra.Command {
	c := commandGroup("member", "List, remove and readmit members, or change their addresses",
		a.memberListCommand(), a.withOutcome(a.memberRemoveCommand()),
		a.withOutcome(a.memberRejoinCommand()), a.withOutcome(a.memberSetAddressCommand()), a.withOutcome(a.memberClaimCommand()))
	c.Hidden = a.patronictlMode
	return c
}

func (a *app) memberListCommand() *cobra.Command {
	var format string
	c := &cobra.Command{Use: "list", Short: "List the members of the embedded DCS, even if it has no quorum", Args: cobra.NoArgs}
	c.Flags().StringVarP(&format, "format", "f", "pretty", "output `format`: "+outputFormats)
	c.RunE = func(c *cobra.Command, _ []string) error {
		s, err := a.newSession("")
		if err != nil {
			return err
		}
		if s.config.Embedded == nil {
			return fmt.Errorf("%w; use pgregent list", errExternalDCS)
		}
		members, err := embedded.ListMembers(c.Context(), *s.config.Embedded)
		if err != nil {
			return err
		}
		t := table{columns: []string{"Member", "Address", "Kind", "Vote", "State"}}
		healthy := 0
		for _, m := range members {
			t.rows = append(t.rows, etcdMemberRow(m))
			if m.Healthy && !m.Learner {
				healthy++
			}
		}
		if err := t.print(a.Out, format, "\t"); err != nil || format != "pretty" {
			return err
		}
		voters := len(members.Voters())
		a.printLine(" %d of %d voters are healthy; the DCS needs %d", healthy, voters, voters/2+1)
		return nil
	}
	return c
}

// etcdMemberName returns the name by which the commands refer to a member. One that has never started has only a URL.
func etcdMemberName(m embedded.Member) string { return cmp.Or(m.Name, strings.Join(m.PeerURLs, ",")) }

func etcdMemberRow(m embedded.Member) []any {
	kind, vote, state := "data", "voter", "healthy"
	if m.Witness {
		kind = "witness"
	}
	if m.Learner {
		vote = "learner"
	}
	switch {
	case !m.Reachable:
		state = "unreachable"
	case !m.Healthy:
		state = "unhealthy"
	case m.RaftLeader:
		state = "healthy, raft leader"
	}
	address := strings.ReplaceAll(strings.Join(m.ClientURLs, ","), "https://", "")
	return []any{etcdMemberName(m), address, kind, vote, state}
}

func (a *app) memberRejoinCommand() *cobra.Command {
	var server string
	c := &cobra.Command{
		Use:   "rejoin",
		Short: "Prepare the stopped member on this machine to join the embedded DCS again",
		Long: `Prepare the stopped member on this machine to join the embedded DCS again, after it was removed, or after
pgregent dcs recover or restore ran on another member. It needs no token, because a data member has the CA's key. A
witness that pgregent join created must join again instead.

The member's old etcd data is preserved. Its PostgreSQL follows the current leader when it starts.`,
		Args: cobra.NoArgs,
	}
	c.Flags().StringVar(&server, "server", "", "client `address` (host:port) of the embedded DCS on a running member, as in member list")
	c.RunE = func(c *cobra.Command, _ []string) error {
		if server == "" {
			return usageError{errors.New("--server is required: the address of a running member, such as 10.0.0.1:2379")}
		}
		s, err := a.localSession()
		if err != nil {
			return err
		}
		return s.rejoin(c.Context(), server)
	}
	return c
}

func (s *session) rejoin(ctx context.Context, server string) error {
	c := s.config
	if c.Embedded == nil {
		return errExternalDCS
	}
	if err := checkStopped(ctx, c); err != nil {
		return err
	}
	if err := embedded.AdmitSelf(ctx, *c.Embedded, pki.Dir(c.PKI.Dir), []string{embedded.URL(server)}); err != nil {
		return err
	}
	client, err := embedded.DialURLs(ctx, *c.Embedded, []string{embedded.URL(server)})
	if err != nil {
		return fmt.Errorf("--server: %w", err)
	}
	defer func() { _ = client.Close() }()
	members, err := client.Members(ctx)
	if err != nil {
		return err
	}
	if m, listed := members.Find(c.Name); listed {
		return fmt.Errorf("the DCS still has a member %s at %s; if that is this member, just start it, or else run "+
			"pgregent member remove first", c.Name, strings.Join(m.ClientURLs, ", "))
	}
	urls := members.Voters().ClientURLs()
	if !slices.Contains(urls, embedded.URL(server)) {
		urls = append(urls, embedded.URL(server))
	}
	preserved, err := lifecycle.Rejoin(*c.Embedded, urls)
	if err != nil {
		return err
	}
	if preserved != "" {
		s.app.printLine("The old etcd data is preserved in %s", preserved)
	}
	s.app.printOutcome("Success: start %s to let it join cluster %s", c.Name, c.Scope)
	return nil
}

func (a *app) memberSetAddressCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "set-address HOST",
		Short: "Change the address of the stopped member on this machine",
		Long: `Change the address of the stopped member on this machine, in its configuration file and in its certificate. The
member announces the new address when it starts. Change one member at a time.`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			s, err := a.localSession()
			if err != nil {
				return err
			}
			if err := checkStopped(c.Context(), s.config); err != nil {
				return err
			}
			previous, err := lifecycle.SetAddress(s.config, a.configFile(), args[0])
			if err == nil {
				a.printOutcome("Success: changed the address of %s from %s to %s; start it now", s.config.Name, previous, args[0])
			}
			return err
		},
	}
}

func (a *app) memberClaimCommand() *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use:   "claim",
		Short: "Confirm that the stopped member on this machine was moved here and is not a copy",
		Long: `Bind the member's credential to this machine and to the configured data directory. A member refuses to start
anywhere else, because a copy would vote and acknowledge commits under its name.

Use this command after moving the member's disks or its data directory, or after replacing all network adapters.
The files must be the member's latest, and the original must never start again. To use a copy or an older snapshot,
run pgregent join instead.`,
		Args: cobra.NoArgs,
	}
	c.Flags().BoolVar(&force, "force", false, "do not ask for confirmation")
	c.RunE = func(c *cobra.Command, _ []string) error {
		s, err := a.localSession()
		if err != nil {
			return err
		}
		return s.claim(c.Context(), force)
	}
	return c
}

func (s *session) claim(ctx context.Context, force bool) error {
	c := s.config
	if c.PKI.Dir == "" {
		return errNoPKI
	}
	if err := checkStopped(ctx, c); err != nil {
		return err
	}
	if !force {
		question := fmt.Sprintf("If %s also runs elsewhere, or has run since these files were copied, there can be two "+
			"primaries and commits can be lost.\nHave you made sure that this is the only %[1]s, with its latest files?", c.Name)
		if err := s.app.confirmOrAbort(question, "Nothing was changed"); err != nil {
			return err
		}
	}
	err := lifecycle.AsOwner(c.PKI.Dir, func() error { return pki.Dir(c.PKI.Dir).Bind(c.Name, c.PostgreSQL.DataDir) })
	if err == nil {
		s.app.printOutcome("Success: %s is bound to this machine; start it now", c.Name)
	}
	return err
}
