package agent_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/postgres"
)

func TestForecastWithoutInodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubbleWith(t, asynchronous(), "a", "b", "c")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		leader, standbys := b.leader(), b.others()
		forecastWithFull := func(full ...*bubbleNode) health.Forecast {
			for _, n := range standbys {
				disk := postgres.Disk{Name: "data", Free: 1 << 30, Exhausted: slices.Contains(full, n)}
				n.fake.UpdateState(func(s *fakepg.FakeState) { s.Disks = []postgres.Disk{disk} })
			}
			<-time.After(30 * time.Second)
			f, err := leader.node.WhatIf(t.Context(), leader.name)
			require.NoError(t, err)
			return f
		}
		require.True(t, forecastWithFull(standbys[0]).Writes)
		require.True(t, forecastWithFull(standbys[1]).Writes)
		f := forecastWithFull(standbys...)
		require.False(t, f.Writes)
		require.Empty(t, f.Leader)
		require.NotEmpty(t, f.Why)
		require.True(t, forecastWithFull().Writes)
	})
}
