package ctl

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/cmd/internal/lifecycle"
	"github.com/pgregent/pgregent/internal/embedded"
)

// dcsCommand returns the command that groups the operations on the DCS itself. patronictl has no equivalent.
func (a *app) dcsCommand() *cobra.Command {
	c := commandGroup("dcs", "Back up, restore, recover or move the DCS",
		a.withOutcome(a.dcsBackupCommand()), a.withOutcome(a.dcsRestoreCommand()),
		a.withOutcome(a.dcsRecoverCommand()), a.withOutcome(a.dcsMoveCommand()))
	c.Hidden = a.patronictlMode
	return c
}

// backupTimeout limits the transfer of a snapshot.
const backupTimeout = time.Minute

func (a *app) dcsBackupCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "backup FILE",
		Short: "Save the embedded DCS, the cluster's CA and its passwords",
		Long: `Save the embedded DCS, the cluster's CA and its passwords in one file. Whoever can read the file controls the cluster.
It contains neither PostgreSQL's data nor the configuration files.`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			s, err := a.localSession()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context(), backupTimeout)
			defer cancel()
			backup, err := lifecycle.TakeBackup(ctx, s.config)
			if err != nil {
				return err
			}
			if err := backup.Write(args[0]); err != nil {
				return err
			}
			a.printOutcome("Success: saved cluster %s in %s; keep the file secret", s.config.Scope, args[0])
			return nil
		},
	}
}

func (a *app) dcsRestoreCommand() *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore the embedded DCS, the CA and the passwords on the stopped member on this machine",
		Long: `Restore the embedded DCS, the CA and the passwords on the stopped member on this machine. FILE comes from pgregent dcs
backup, or is an etcd snapshot. The member becomes the only voter of a new DCS. All other members must be stopped, and
must run pgregent member rejoin before they start again.

If any member still has its etcd data, use pgregent dcs recover there instead.`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error { return a.restoreDCS(c.Context(), args[0], force) },
	}
	c.Flags().BoolVar(&force, "force", false, "do not ask for confirmation that the other members are stopped")
	return c
}

func (a *app) restoreDCS(ctx context.Context, file string, force bool) error {
	backup, err := lifecycle.ReadBackup(file)
	if err != nil {
		return err
	}
	if a.configFile() == "" {
		return errors.New("name the configuration file of the member on this machine with -c")
	}
	c, err := config.LoadWithoutSecrets(a.configFile(), a.Environ, a.CustomSections...)
	if err != nil {
		return err
	}
	if err := errors.Join(backup.CheckRestore(c), checkStopped(ctx, c)); err != nil {
		return err
	}
	hasDCS := c.Embedded != nil && len(backup.Snapshot) > 0
	if hasDCS {
		others, _ := embedded.KnownMembers(*c.Embedded) // the list may be lost along with the data
		if err := checkEtcdOff(ctx, others); err != nil {
			return err
		}
	}
	if hasDCS && !force {
		question := fmt.Sprintf("This creates a new DCS on %s. If another member runs on the old one, there can be two "+
			"primaries.\nAre all other members stopped until they have run pgregent member rejoin?", c.Name)
		if err := a.confirmOrAbort(question, "Aborted restore"); err != nil {
			return err
		}
	}
	switch restored, err := backup.RestoreSecrets(c); {
	case err != nil:
		return err
	case restored:
		a.printLine("Restored the CA, the passwords and the member's certificate in %s", c.PKI.Dir)
	case !hasDCS:
		return errors.New("nothing to restore: no secret is missing, and the member or the backup has no embedded DCS")
	}
	if !hasDCS {
		a.printOutcome("Success: start %s", c.Name)
		return nil
	}
	if err := backup.RestoreDCS(*c.Embedded); err != nil {
		return err
	}
	a.printOutcome("Success: start %s, then run on each other member: pgregent member rejoin --server %s", c.Name,
		c.Embedded.ConnectAddress)
	return nil
}

// checkEtcdOff returns an error if the etcd of one of the members is running.
func checkEtcdOff(ctx context.Context, members embedded.Members) error {
	for _, m := range members {
		for _, url := range m.PeerURLs {
			if isListening(ctx, url) {
				return fmt.Errorf("%s is not off: %s accepts connections; stop it first", etcdMemberName(m), url)
			}
		}
	}
	return nil
}
