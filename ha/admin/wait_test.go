package admin_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/operation"
)

func TestCloseEndsWaitsAndRequests(t *testing.T) {
	operateBothWays(t, func(t *testing.T, c *operated) {
		ctx := t.Context()
		status := c.status(t)
		scheduled, err := c.client.StartRollingRestart(ctx, admin.RollingRestartOptions{At: time.Now().Add(time.Hour)})
		require.NoError(t, err)
		c.Kill("pg3")
		require.NoError(t, c.client.Pause(ctx, admin.PauseOptions{}))
		waits := []func() error{
			func() error { return onlyError(c.client.WaitForRollingRestart(ctx, scheduled, nil)) },
			func() error { return c.client.WaitForReinitialize(ctx, []string{"pg3"}, nil) },
			func() error { return c.client.Pause(ctx, admin.PauseOptions{Wait: true}) },
		}
		results := make(chan error)
		for _, wait := range waits {
			go func() { results <- wait() }()
		}
		synctest.Wait()
		closedAt := time.Now()
		require.NoError(t, c.client.Close())
		for range waits {
			requireOnlyClass(t, <-results, admin.ErrOutcomeUnknown)
		}
		requireOnlyClass(t, c.client.WaitUntilSettled(ctx), admin.ErrOutcomeUnknown)
		require.Zero(t, time.Since(closedAt))

		for _, err := range []error{
			c.client.Poll(ctx, status.Members[0])[0].Err,
			onlyError(c.client.Forecaster(ctx, status)),
		} {
			requireOnlyClass(t, err, admin.ErrUnavailable)
		}
	})
}

func TestWaitUntilSettled(t *testing.T) {
	operateBothWays(t, func(t *testing.T, c *operated) {
		ctx := t.Context()
		require.NoError(t, onlyError(c.client.Switchover(ctx, admin.SwitchoverOptions{})))
		require.NoError(t, c.client.WaitUntilSettled(ctx))
		require.NoError(t, onlyError(c.client.StartRollingRestart(ctx, admin.RollingRestartOptions{})))

		short, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		err := c.client.WaitUntilSettled(short)
		requireOnlyClass(t, err, admin.ErrOutcomeUnknown)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "a rolling restart is in progress")

		require.NoError(t, c.client.WaitUntilSettled(ctx))
		require.Equal(t, operation.StateDone, c.status(t).RollingRestart.State)
	})
}

func TestSlowProgressIsNotAStall(t *testing.T) {
	operateBothWays(t, func(t *testing.T, c *operated) {
		const timeout = 20 * time.Second
		started, err := c.client.StartRollingRestart(t.Context(), admin.RollingRestartOptions{Timeout: timeout})
		require.NoError(t, err)
		began := time.Now()
		outlastLimit := func(admin.Progress) {
			c.WaitFor("the limit of the wait", func() bool { return time.Since(began) > 2*timeout+100*time.Second })
		}
		require.NoError(t, onlyError(c.client.WaitForRollingRestart(t.Context(), started, outlastLimit)))
		require.Greater(t, time.Since(began), 2*timeout+90*time.Second)
	})
}
