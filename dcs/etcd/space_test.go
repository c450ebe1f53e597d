package etcd_test

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/problem"
)

// The server updates its size with each batch, so short batches let it keep up with writes a thousand times faster than a leader's.
var smallQuota = []string{"--quota-backend-bytes=1000000", "--backend-batch-limit=10"}

// putUntilFull puts key at most limit times, and returns how often etcd has accepted that.
func putUntilFull(t *testing.T, s dcs.Store, key string, limit int) int {
	t.Helper()
	for i := range limit {
		_, err := put(s, key, strings.Repeat("x", 400), dcs.Absent)
		if errors.Is(err, rpctypes.ErrNoSpace) {
			return i
		}
		require.NoError(t, err)
	}
	return limit
}

func fillingUp(s dcs.Store) problem.Problem {
	return problem.Find(s.Problems(), problemcode.DCSFillingUp)
}

// An etcd without compaction outlasts ten times the renewals that would fill it. Debian's etcd does not report its quota in its status.
func TestLeaderKeepsEtcdFromFillingUp(t *testing.T) {
	for _, variable := range []string{"PGREGENT_ETCD", "PGREGENT_ETCD_SYSTEM"} {
		t.Run(variable, func(t *testing.T) {
			t.Setenv("PGREGENT_ETCD", os.Getenv(variable))
			start := func(forbid bool) *etcd.Store {
				c := etcdserver.StartWith(t, etcdserver.Options{Args: smallQuota})
				return open(t, etcd.Config{Endpoints: c.URLs(), ForbidCompaction: forbid})
			}
			s := start(true)
			capacity := putUntilFull(t, s, "lease", 10_000)
			require.Less(t, capacity, 10_000, "compaction is forbidden")
			_, err := put(s, "lease", "x", dcs.Absent)
			var full interface{ Remedy() string }
			require.ErrorAs(t, err, &full)
			require.Equal(t, full.Remedy(), fillingUp(s).Remedy)

			s = start(false)
			changes, err := s.Watch(t.Context(), "config")
			require.NoError(t, err)
			waitForNotification(t, changes, time.Minute, "the watch was established")
			putUntilFull(t, s, "lease", capacity/4)
			require.Zero(t, fillingUp(s))
			require.Equal(t, 10*capacity, putUntilFull(t, s, "lease", 10*capacity))
			require.NotZero(t, fillingUp(s))
			t.Logf("%d writes fill etcd without compaction", capacity)

			putUntilFull(t, s, "config", 1)
			waitForNotification(t, changes, time.Minute, "the watch outlasts compactions")
		})
	}
}

func TestOnlyLeaderCompacts(t *testing.T) {
	s := open(t, etcd.Config{Endpoints: etcdserver.StartWith(t, etcdserver.Options{Args: smallQuota}).URLs()})
	require.Less(t, putUntilFull(t, s, "members/pg2", 10_000), 10_000)
	require.Zero(t, fillingUp(s))
}

// Current versions of etcd let only the role root compact. Any user can read the size, so the first warning already says that.
func TestForecastSaysWhetherLeaderCanCompact(t *testing.T) {
	c, root := secured(t, smallQuota...)
	for user, canCompact := range map[string]bool{"app": false, "root": true} {
		s := open(t, etcd.Config{Endpoints: c.URLs(), Prefix: "/service/app", Username: user, Password: user + "pw"})
		s.AssumeGrowthSince(time.Now().Add(-4 * time.Hour))
		putUntilFull(t, s, "lease", 2)
		require.Eventually(t, func() bool { return fillingUp(s).Code != "" }, time.Minute, 10*time.Millisecond)
		found := fillingUp(s)
		require.Equal(t, !canCompact, strings.Contains(found.Cause, "role root"), found.Cause)
		require.NotContains(t, found.Cause, "failed")
		require.Contains(t, found.Remedy, "--auto-compaction-retention")
	}
	_, err := root.Get(t.Context(), "any", clientv3.WithRev(1))
	require.NoError(t, err, "nothing was compacted")
}

// The warning stays when the leader cannot compact.
func TestFillingUpIsReportedToRestrictedUser(t *testing.T) {
	c, _ := secured(t, smallQuota...)
	s := open(t, etcd.Config{Endpoints: c.URLs(), Prefix: "/service/app", Username: "app", Password: "apppw"})
	t.Log(putUntilFull(t, s, "lease", 3000), fillingUp(s))
	require.NotZero(t, fillingUp(s))
}
