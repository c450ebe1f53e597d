//go:build linux

package embedded

import (
	"context"
	"errors"
	"log/slog"

	"github.com/pgregent/pgregent/internal/sys/fileowner"
)

// WithNewEtcd creates an embedded DCS with the local member as its only voter, and runs it while f runs. The agent takes
// over its data afterward. Existing etcd data is preserved, as by MoveDataAside.
func WithNewEtcd(ctx context.Context, e Config, f func() error) error {
	return fileowner.RunAsOwner(e.DataDir, func() error {
		if _, err := MoveDataAside(e); err != nil {
			return err
		}
		if err := PrepareBootstrap(e); err != nil {
			return err
		}
		supervisor, err := NewSupervisor(e, slog.New(slog.DiscardHandler))
		if err != nil {
			return err
		}
		supervising, stop := context.WithCancel(ctx)
		stopped := make(chan error, 1)
		go func() { stopped <- supervisor.Run(supervising) }()
		err = f()
		stop()
		return errors.Join(err, <-stopped, StopServer(context.WithoutCancel(ctx), e))
	})
}
