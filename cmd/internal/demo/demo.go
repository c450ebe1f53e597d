// Package demo implements `pgregent demo`. It creates a cluster of three members in a temporary directory with
// `pgregent init` and `pgregent join`, and runs a client that writes continuously. On a terminal, keys cause failures.
// Otherwise it runs a scripted tour and prints the write outage of each step.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha/admin"
)

// Command returns the demo command. adminConfig returns the credentials and TLS settings of a configuration file.
func Command(adminConfig func(*config.Config) (admin.Config, error)) *cobra.Command {
	var binDir string
	var tour bool
	c := &cobra.Command{
		Use:   "demo",
		Short: "Try failover on a temporary cluster of three members",
		Long: `Create a cluster of three members on this machine, and kill, freeze and switch over its leader while a client writes.

The demo needs only PostgreSQL. It uses a temporary directory and free ports on 127.0.0.1, and removes everything when
it exits. If root runs it, the members run as the user postgres. Without a terminal, it runs a scripted tour and fails
if an acknowledged write is lost.`,
		Args: cobra.NoArgs,
	}
	c.Flags().StringVar(&binDir, "bin-dir", "", "`directory` of PostgreSQL's programs (default: found as by init)")
	c.Flags().BoolVar(&tour, "tour", false, "run the scripted tour, even on a terminal")
	c.RunE = func(c *cobra.Command, _ []string) error {
		ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGHUP)
		defer stop()
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // a closed standard output must not prevent the cleanup
		onTerminal := term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stdout.Fd()))
		return run(ctx, &cluster{out: c.OutOrStdout(), binDir: binDir, adminConfig: adminConfig}, onTerminal && !tour, c.ErrOrStderr())
	}
	return c
}

func run(ctx context.Context, c *cluster, interactive bool, errOut io.Writer) (err error) {
	stopReaping, err := startOrphanReaper()
	if err != nil {
		return err
	}
	defer stopReaping()
	if c.dir, err = os.MkdirTemp("", "pgregent-demo"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()

	err = c.create(ctx)
	switch {
	case err != nil:
	case interactive:
		err = c.runInteractive(ctx)
	default:
		err = c.runFailureScenarios(ctx)
	}
	if err != nil && ctx.Err() == nil {
		c.printLogTails(errOut)
	}
	return err
}

// stepTimeout limits every wait. It is generous, because the demo reports outages and does not judge them.
const stepTimeout = 2 * time.Minute

// await polls done until it returns true or an error. what describes the awaited state.
func await(ctx context.Context, what string, done func() (bool, error)) error {
	timeout := time.After(stepTimeout)
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return errors.New("interrupted")
		case <-timeout:
			return fmt.Errorf("timed out after %v waiting for %s", stepTimeout, what)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func roundDuration(d time.Duration) time.Duration { return d.Round(10 * time.Millisecond) }
