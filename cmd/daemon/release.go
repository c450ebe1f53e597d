package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres/local"
)

// releaseName is the command that a guard runs, and nobody else.
const releaseName = "release"

// releasing has the guard give the lease back when this daemon was killed and does not come back.
func (d *daemon) releasing(o fence.Options) fence.Options {
	self, err := os.Executable()
	if err != nil {
		d.log.Warn("the lease will run out when this process is killed and does not come back", "error", err)
		return o
	}
	o.Release.Args = []string{self, releaseName}
	if d.path != "" {
		o.Release.Args = append(o.Release.Args, d.path)
	}
	o.Release.Dir, _ = filepath.Abs(".")                                              // where the paths of the file begin
	o.Release.Env = slices.DeleteFunc(slices.Clone(d.environ), func(kv string) bool { // which the guard does not have
		return !strings.HasPrefix(kv, "PATRONI_")
	})
	return o
}

// runRelease is what releasing has the guard run.
func (o Options) runRelease(ctx context.Context, path string, environ []string, _, errOut io.Writer) error {
	ended, ok := fence.EndedEpoch()
	if !ok {
		return errors.New("release is run by the guard, when the daemon was killed and does not come back")
	}
	c, _, err := config.Load(path, environ, o.sections()...)
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	control, err := local.ReadControl(c.PostgreSQL.DataDir)
	if err != nil {
		return err
	}
	store, err := o.openStore(ctx, c, true, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer func() { _ = store.Close() }()
	for {
		call, cancel := context.WithTimeout(ctx, 3*time.Second)
		err = ha.Release(call, store, control, ended)
		cancel()
		if err == nil {
			fmt.Fprintf(errOut, "%s the daemon was killed and did not come back: PostgreSQL has ended, and the lease of epoch %d is free\n",
				time.Now().Format(time.RFC3339), ended.Epoch)
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
}
