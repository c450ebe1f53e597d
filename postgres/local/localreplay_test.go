//go:build linux

package local

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

// TestReadingItsOwnWAL checks that a restarted replica without an upstream reports that it is still replaying WAL that
// it has acknowledged, and reports its true position afterwards.
func TestReadingItsOwnWAL(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	again := func(delay string) {
		b.proc.Stop(syscall.SIGINT)
		s := b.settings()
		s.RecoveryConf = map[string]string{"recovery_min_apply_delay": delay}
		b.start(postgres.RoleReplica, s, a.asUpstream())
	}
	again("1h")
	a.sql("CREATE TABLE public.t AS SELECT generate_series(1, 1000) AS i")
	end := a.Observe(t.Context()).Current
	require.Eventually(t, func() bool { return b.Observe(t.Context()).Received >= end }, time.Minute,
		10*time.Millisecond)
	require.False(t, b.Observe(t.Context()).Reading, "the replica streams")
	a.proc.Stop(syscall.SIGINT)
	again("1h")
	st := b.Observe(t.Context())
	require.True(t, st.Reading)
	require.Less(t, st.Position().LSN, end)
	again("0")
	require.Eventually(t, func() bool { return !b.Observe(t.Context()).Reading }, time.Minute, 10*time.Millisecond)
	require.GreaterOrEqual(t, b.Observe(t.Context()).Position().LSN, end)
}
