package lifecycle

import (
	"context"
	"errors"
	"log/slog"

	"github.com/pgregent/pgregent/internal/embedded"
)

// WithNewEtcd creates an embedded DCS with the local member as its only voter, and runs it while f runs. The agent takes
// over its data afterward. Existing etcd data is preserved, as by PreserveEtcdData.
func WithNewEtcd(ctx context.Context, e embedded.Config, f func() error) error {
	return AsOwner(e.DataDir, func() error {
		if _, err := PreserveEtcdData(e); err != nil {
			return err
		}
		if err := embedded.Bootstrap(e); err != nil {
			return err
		}
		supervisor, err := embedded.NewSupervisor(e, slog.New(slog.DiscardHandler))
		if err != nil {
			return err
		}
		supervising, stop := context.WithCancel(ctx)
		stopped := make(chan error, 1)
		go func() { stopped <- supervisor.Run(supervising) }()
		err = f()
		stop()
		return errors.Join(err, <-stopped, embedded.Stop(context.WithoutCancel(ctx), e))
	})
}
