package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/cmd/internal/ctl"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/internal/wire/guardclient"
)

// detachCommand returns the command that stops the agent and leaves PostgreSQL running.
func (o Options) detachCommand() *cobra.Command {
	var asJSON *bool
	c := newLocalMemberCommand("detach", "Stop the agent but leave PostgreSQL running, for an upgrade",
		func(ctx context.Context, path string, environ []string, out, _ io.Writer) error {
			return o.runDetach(ctx, path, environ, out, *asJSON)
		})
	asJSON = ctl.JSONFlag(c)
	return c
}

// runDetach implements `pgregent detach FILE.yml`. It makes the daemon exit without affecting the guard, PostgreSQL or
// the lease.
func (o Options) runDetach(ctx context.Context, path string, environ []string, out io.Writer, asJSON bool) error {
	c, _, err := config.Load(path, environ, o.extensionSections()...)
	if err != nil {
		return fmt.Errorf("load configuration %s: %w", path, err)
	}
	if c.IsWitness() {
		return errors.New("detach: a witness has no PostgreSQL; restart it, or send its agent SIGUSR2 to leave etcd running")
	}
	pid, err := guardclient.DetachAgent(ctx, c.StateDir())
	if err != nil {
		return err
	}
	if pid == 0 {
		return fmt.Errorf("detach: no agent is running for the data directory %s", c.PostgreSQL.DataDir)
	}
	if asJSON {
		return ctl.WriteJSON(out, map[string]any{"member": c.Name, "pid": pid})
	}
	fmt.Fprintf(out, "detached: the agent (PID %d) has exited and PostgreSQL keeps running under its guard; "+
		"on the leader, restart the agent before the lease expires\n", pid)
	return nil
}

// detachOnSignal detaches the node on SIGUSR2.
func (d *daemon) detachOnSignal(ctx context.Context, node *ha.Node) {
	select {
	case <-ctx.Done():
	case <-d.detachSignals:
		d.detached.Store(true)
		node.Detach()
	}
}
