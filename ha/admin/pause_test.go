package admin_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
)

func TestPauseAndResume(t *testing.T) {
	observeBothWays(t, func(t *testing.T, c *observed) {
		for _, step := range []struct {
			paused bool
			plan   func(context.Context) (admin.Plan, error)
			run    func(context.Context, admin.PauseOptions) error
		}{{true, c.client.PlanPause, c.client.Pause}, {false, c.client.PlanResume, c.client.Resume}} {
			plan, err := step.plan(t.Context())
			require.NoError(t, err)
			require.Len(t, plan.Steps, 1)
			require.NoError(t, step.run(t.Context(), admin.PauseOptions{Wait: true}))
			synctest.Wait() // An HA cycle writes the member key before it updates Status. This lets it end without advancing the clock.
			for _, name := range []string{"pg1", "pg2", "pg3"} {
				require.Equal(t, step.paused, c.Node(name).Status().Paused, name)
			}

			plan, err = step.plan(t.Context())
			require.NoError(t, err)
			require.Empty(t, plan.Steps)
			require.NoError(t, step.run(t.Context(), admin.PauseOptions{}))
		}
		require.ErrorIs(t, c.client.Pause(t.Context(), admin.PauseOptions{WaitTimeout: -1}), admin.ErrInvalid)
		stranger := c.clientWith(t, func(config *admin.Config) { config.Password = "wrong" })
		require.ErrorIs(t, stranger.Pause(t.Context(), admin.PauseOptions{}), admin.ErrUnauthorized)
	})
}

func TestPauseWithAFailedLeader(t *testing.T) {
	observeBothWays(t, func(t *testing.T, c *observed) {
		c.Kill("pg1")
		var unreachable []string
		err := c.client.Pause(t.Context(), admin.PauseOptions{Wait: true, WaitTimeout: time.Second, Progress: func(p admin.Progress) {
			if p.Warning {
				unreachable = append(unreachable, p.Member)
			}
		}})
		require.Equal(t, []string{"pg1"}, unreachable)
		var timeout *admin.PauseTimeoutError
		require.ErrorAs(t, err, &timeout)
		require.ErrorIs(t, err, admin.ErrOutcomeUnknown)
		require.Equal(t, []string{"pg1"}, timeout.Members)

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err = c.client.Pause(ctx, admin.PauseOptions{Wait: true, Progress: func(admin.Progress) { cancel() }})
		require.ErrorIs(t, err, admin.ErrOutcomeUnknown)
		require.ErrorIs(t, err, context.Canceled)

		require.NoError(t, c.client.Pause(t.Context(), admin.PauseOptions{Wait: true}), "the default wait outlasts the member's key")
	})
}
