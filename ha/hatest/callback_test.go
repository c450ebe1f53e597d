package hatest_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/hatest"
)

// A callback on the primary waits for a switchover that cancels its context and runs all callbacks, including itself.
func TestCallbackSwitchesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var client atomic.Pointer[admin.Client]
		type result struct {
			change     admin.LeaderChange
			err, cause error
			seen       []string
		}
		results := make(chan result, 1)
		others, own := &recorder{}, &recorder{}
		handOver := callbacks.Func(func(ctx context.Context, e callbacks.Event) error {
			if e.Member != "pg2" || !e.IsPrimary() {
				return own.Apply(ctx, e)
			}
			if err := client.Load().WaitUntilSettled(ctx); err != nil {
				return err
			}
			change, err := client.Load().Switchover(context.WithoutCancel(ctx), admin.SwitchoverOptions{Leader: e.Member, Candidate: "pg3"})
			results <- result{change, err, context.Cause(ctx), others.all()}
			return nil
		})
		var demotions atomic.Int32
		c := hatest.Start(t, hatest.Options{
			Callbacks: []callbacks.Callback{others, handOver},
			Configure: func(c *ha.Config) {
				c.BeforeDemotion = func(context.Context) error { demotions.Add(1); return nil }
			},
		})
		client.Store(c.Node("pg2").Admin())

		_, err := c.Admin().Switchover(t.Context(), admin.SwitchoverOptions{Candidate: "pg2"})
		require.NoError(t, err)
		c.WaitFor("the callback's switchover", func() bool { return len(results) > 0 })
		r := <-results
		require.NoError(t, r.err)
		require.Equal(t, "pg3", r.change.Leader)
		require.ErrorIs(t, r.cause, context.Canceled, "the demotion replaces the event")
		require.Contains(t, r.seen, "pg2 demoted", "other callbacks run meanwhile")
		require.EqualValues(t, 2, demotions.Load())
		c.WaitFor("the callback's next event", func() bool { return slices.Contains(own.all(), "pg2 replica") })
		require.Equal(t, "pg3", c.WaitForLeader())
	})
}
