// Package barman implements the command line of patroni_barman, so that configuration files that name it keep working
// without Patroni. It asks pg-backup-api, the HTTP API on a Barman host, to restore a backup or to switch a server's
// configuration model.
package barman

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// switchPollInterval is the interval between two status requests of config-switch.
const switchPollInterval = time.Second

// options holds the options that both subcommands accept.
type options struct {
	apiURL            string
	certFile, keyFile string
	logFile           string
	retryWait         int // seconds
	maxRetries        int
	server            string
}

// Command returns the root command used when the binary is invoked through a link named patroni_barman.
func Command() *cobra.Command {
	o := &options{}
	root := &cobra.Command{Use: "patroni_barman", Short: "Run Barman operations through pg-backup-api",
		SilenceUsage: true, SilenceErrors: true}
	root.RunE = func(*cobra.Command, []string) error {
		return errors.New("a command is required: recover or config-switch")
	}
	root.CompletionOptions.DisableDefaultCmd = true
	f := root.PersistentFlags()
	f.StringVar(&o.apiURL, "api-url", "", "`URL` of pg-backup-api, such as https://barman-host:7480")
	f.StringVar(&o.certFile, "cert-file", "", "client certificate `file`")
	f.StringVar(&o.keyFile, "key-file", "", "`file` with the private key of the client certificate")
	f.StringVar(&o.logFile, "log-file", "", "`file` to append the log to, instead of standard error")
	f.IntVar(&o.retryWait, "retry-wait", 2, "`seconds` between two attempts to reach the API")
	f.IntVar(&o.maxRetries, "max-retries", 5, "`number` of attempts to reach the API before an operation starts")
	f.StringVar(&o.server, "barman-server", "", "`name` of the server in Barman's configuration")
	root.AddCommand(o.recoverCommand(), o.configSwitchCommand())
	return root
}

func (o *options) recoverCommand() *cobra.Command {
	c := &cobra.Command{Use: "recover", Short: "Restore a backup into a data directory on this machine"}
	// A method also receives --scope, --role, --connstring and every setting of its section.
	c.FParseErrWhitelist.UnknownFlags = true
	f := c.Flags()
	backupID := f.String("backup-id", "latest", "`ID` of the backup, or another name that Barman accepts")
	sshCommand := f.String("ssh-command", "", "`command` with which the Barman host logs in to this machine")
	dataDir := f.String("datadir", "", "destination `directory`; also --data-directory")
	loopWait := f.Int("loop-wait", 10, "`seconds` between two status requests")
	f.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if name == "data-directory" {
			return "datadir"
		}
		return pflag.NormalizedName(name)
	})
	c.RunE = func(c *cobra.Command, _ []string) error {
		if err := requireFlags(c, "api-url", "barman-server", "ssh-command", "datadir"); err != nil {
			return err
		}
		destination, err := filepath.Abs(*dataDir) // Barman's SSH session has another working directory
		if err != nil {
			return err
		}
		operation := map[string]any{"type": "recovery", "backup_id": *backupID, "remote_ssh_command": *sshCommand,
			"destination_directory": destination}
		return o.run(c.Context(), c.ErrOrStderr(), operation, time.Duration(max(*loopWait, 1))*time.Second)
	}
	return c
}

func (o *options) configSwitchCommand() *cobra.Command {
	c := &cobra.Command{Use: "config-switch ACTION ROLE CLUSTER", Args: cobra.ExactArgs(3),
		Short: "Apply a configuration model to a Barman server; for use as the on_role_change callback"}
	f := c.Flags()
	model := f.String("barman-model", "", "`name` of the model to apply")
	reset := f.Bool("reset", false, "remove the active model")
	when := f.String("switch-when", "promoted", "`event` that causes the switch: promoted, demoted or always")
	c.RunE = func(c *cobra.Command, args []string) error {
		if err := requireFlags(c, "api-url", "barman-server"); err != nil {
			return err
		}
		operation := map[string]any{"type": "config_switch"}
		switch {
		case *reset == (*model != ""):
			return errors.New("exactly one of --barman-model and --reset is required")
		case *reset:
			operation["reset"] = true
		default:
			operation["model_name"] = *model
		}
		role := args[1]
		applies, known := map[string]bool{
			"promoted": role == "primary" || role == "promoted",
			"demoted":  role == "replica" || role == "demoted",
			"always":   true,
		}[*when]
		if !known {
			return fmt.Errorf("--switch-when is %q, expected promoted, demoted or always", *when)
		}
		if !applies {
			return nil
		}
		return o.run(c.Context(), c.ErrOrStderr(), operation, switchPollInterval)
	}
	return c
}

// requireFlags returns an error if one of the flags is missing or empty.
func requireFlags(c *cobra.Command, names ...string) error {
	for _, name := range names {
		if c.Flag(name).Value.String() == "" {
			return fmt.Errorf("--%s is required", name)
		}
	}
	return nil
}

// run performs an operation. It logs to logOutput unless a log file is configured.
func (o *options) run(ctx context.Context, logOutput io.Writer, operation map[string]any, pollInterval time.Duration) error {
	if o.logFile != "" {
		file, err := os.OpenFile(o.logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
		if err != nil {
			return fmt.Errorf("--log-file: %w", err)
		}
		defer func() { _ = file.Close() }()
		logOutput = file
	}
	log := slog.New(slog.NewTextHandler(logOutput, nil))
	api, err := newClient(*o, log)
	if err == nil {
		err = api.run(ctx, o.server, operation, pollInterval)
	}
	if err != nil && o.logFile != "" { // the caller prints it on standard error
		log.Error("failed to perform a Barman operation", "error", err)
	}
	return err
}
