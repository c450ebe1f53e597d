package ctl

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pgregent/pgregent/internal/check"
	"github.com/pgregent/pgregent/internal/cluster"
)

// newClusterCommand returns a command of the form "NAME [CLUSTER]".
func (a *app) newClusterCommand(use, short string, f func(context.Context, *session) error) *cobra.Command {
	return newPerClusterCommand(use, short, a.forEachCluster, f)
}

// newReadOnlyCommand is like newClusterCommand for a read-only command. See openReadOnly.
func (a *app) newReadOnlyCommand(use, short string, f func(context.Context, *session) error) *cobra.Command {
	return newPerClusterCommand(use, short, a.forEachClusterReadOnly, f)
}

func newPerClusterCommand(use, short string, each func(context.Context, []string, func(*session) error) error,
	f func(context.Context, *session) error) *cobra.Command {
	return &cobra.Command{Use: use + " [CLUSTER]", Short: short, Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			return each(c.Context(), args, func(s *session) error { return f(c.Context(), s) })
		}}
}

// forEachCluster calls f with a session for each named cluster, or for the configured cluster if names is empty.
func (a *app) forEachCluster(ctx context.Context, names []string, f func(*session) error) error {
	return a.forEachSession(names, func(s *session) error { return s.openForChange(ctx) }, f)
}

// forEachClusterOrMoved is like forEachCluster, but accepts a DCS that the cluster has left once no member uses it.
func (a *app) forEachClusterOrMoved(ctx context.Context, names []string, f func(*session) error) error {
	return a.forEachSession(names, func(s *session) error { return s.open(ctx) }, func(s *session) error {
		if s.clusterState.Moved && len(s.clusterState.Members) > 0 {
			return errMoved
		}
		return f(s)
	})
}

// forEachClusterReadOnly is like forEachCluster for a read-only command. See openReadOnly.
func (a *app) forEachClusterReadOnly(ctx context.Context, names []string, f func(*session) error) error {
	return a.forEachSession(names, func(s *session) error { return s.openReadOnly(ctx) }, f)
}

func (a *app) forEachSession(names []string, open, f func(*session) error) error {
	if len(names) == 0 {
		names = []string{""}
	}
	for _, name := range names {
		s, err := a.newSession(name)
		if err != nil {
			return err
		}
		if err = open(s); err != nil {
			return err
		}
		err = f(s)
		s.close()
		a.outcome.Cluster = s.config.Scope
		a.outcome.Leader = s.clusterState.Leader.Name
		if err != nil {
			return err
		}
	}
	return nil
}

// Timeouts of read-only commands.
const (
	memberFallbackDelay   = time.Second     // wait for the DCS before trying a member
	memberFallbackTimeout = time.Second     // wait for that member
	readOnlyTimeout       = 3 * time.Second // total wait for the DCS, which may be electing a leader
)

// openReadOnly reads the cluster for a read-only command. If the DCS is unreachable, it falls back on the cached copy
// of the member that the configuration file describes and sets s.cached. Classic mode waits for the DCS, as patronictl
// does.
func (s *session) openReadOnly(ctx context.Context) error {
	if s.app.patronictlMode {
		return s.open(ctx)
	}
	call, stop := context.WithTimeout(ctx, readOnlyTimeout)
	if s.config.RestAPI.ConnectAddress == "" {
		defer stop()
		err := s.open(call)
		if err != nil && call.Err() != nil {
			err = fmt.Errorf("the DCS is unreachable: %w\n%s", err, s.unreachableHint())
		}
		return err
	}
	try, opened := *s, make(chan error, 1)
	go func() { opened <- try.open(call) }()
	var err error
	select {
	case err = <-opened:
		if err == nil {
			*s = try
			stop()
			return nil
		}
		opened <- err
	case <-time.After(memberFallbackDelay):
	}
	limited, cancel := context.WithTimeout(ctx, memberFallbackTimeout)
	defer cancel()
	cached, memberErr := s.client.DCSSnapshot(limited, s.config.RestAPI.URL())
	if memberErr == nil {
		stop()
		go func() { // the open may still succeed
			if <-opened == nil {
				_ = try.store.Close()
			}
		}()
		s.cachedSnapshot, s.snap = &cached, cached.Snapshot()
		s.clusterState = cluster.FromSnapshot(s.snap)
		fmt.Fprintf(s.app.Err, "warning: the DCS is unreachable; showing the state that %s read from it at %s\n", cached.By,
			formatTime(cached.At))
		if cached.Error != "" {
			fmt.Fprintf(s.app.Err, "warning: the last read by %s failed: %s\n", cached.By, cached.Error)
		}
		if cached.Stale && s.config.Embedded != nil {
			fmt.Fprintln(s.app.Err, "hint:", check.LostMajorityRemedy(s.snap, cached.By))
		}
		return nil
	}
	defer stop()
	if err = <-opened; err == nil {
		*s = try
		return nil
	}
	return fmt.Errorf("the DCS is unreachable: %w\n%s is also unreachable: %w\n%s",
		err, cmp.Or(s.config.Name, "the configured member"), memberErr, s.unreachableHint())
}

// unreachableHint returns the advice for an unreachable DCS of which no member has provided a copy.
func (s *session) unreachableHint() string {
	hint := "Check the DCS and the network, or pass the file of a running member with -c to see its cached state."
	if s.config.Embedded != nil {
		hint += "\nIf the majority is lost, " + check.LostMajorityRemedy(s.snap, "") + "."
	}
	return hint
}

// refresh reads the cluster again for a read-only command that repeats. After a failure it keeps the previous state.
func (s *session) refresh(ctx context.Context) error {
	if s.store != nil {
		call, cancel := context.WithTimeout(ctx, readOnlyTimeout)
		defer cancel()
		return s.readCluster(call)
	}
	next := session{app: s.app, config: s.config, client: s.client, admin: s.admin}
	if err := next.openReadOnly(ctx); err != nil {
		return err
	}
	*s = next
	return nil
}
