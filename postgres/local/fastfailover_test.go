//go:build linux

package local

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestIdentifyOncePromoted(t *testing.T) {
	ctx, major := t.Context(), postgrestest.NewestVersion()
	a := newRig(t, major, nil).primary()
	b := newRig(t, major, nil).follow(a)
	watcher := feature.Of(a.Capabilities()).FastFailover

	info, err := watcher.IdentifyOncePromoted(ctx, b.source())
	require.NoError(t, err)
	require.True(t, info.Replica, "a standby that is not promoted is reported as one")

	began := time.Now()
	result := make(chan postgres.TimelineInfo, 1)
	go func() {
		info, _ := watcher.IdentifyOncePromoted(ctx, b.source())
		result <- info
	}()
	b.eventually("the watcher waits", func() bool {
		return len(result) > 0 || b.sql("SELECT count(*) FROM pg_stat_activity WHERE query = 'SHOW in_hot_standby'") != "0"
	})
	b.must(b.Promote(ctx, "promotion", 2))
	if info = <-result; info.Replica {
		require.GreaterOrEqual(t, time.Since(began), time.Second, "the watcher gave up early")
		return
	}
	require.EqualValues(t, 2, info.Position.Timeline)
	require.Equal(t, "promotion", info.History.PromotionID(2))
}

// SetSyncStandbys may skip its reload only for a value that the server has loaded.
func TestStagedSyncStandbys(t *testing.T) {
	ctx, major := t.Context(), postgrestest.NewestVersion()
	b := newRig(t, major, nil).follow(newRig(t, major, nil).primary())
	stage := func(names string) { b.must(feature.Of(b.Capabilities()).FastFailover.StageSyncStandbys(names)) }
	_, err := b.Configure(ctx, b.settings(), postgres.RoleReplica, postgres.Upstream{})
	b.must(err)
	setReloads := func(names string) bool {
		before := b.sql("SELECT extract(epoch FROM pg_conf_load_time())")
		_, err := b.SetSyncStandbys(ctx, names)
		b.must(err)
		require.Equal(t, names, b.sql("SHOW synchronous_standby_names"))
		return b.sql("SELECT extract(epoch FROM pg_conf_load_time())") != before
	}

	stage("a")
	b.must(b.StopReceiving(ctx))
	require.False(t, setReloads("a"), "staged and loaded")

	b.must(b.StopReceiving(ctx))
	require.True(t, setReloads("b"), "another value")

	b.must(b.StopReceiving(ctx))
	stage("c")
	require.True(t, setReloads("c"), "staged but not loaded")
}
