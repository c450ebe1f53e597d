//go:build linux

package local

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// TestSyncStandbys checks that a new value applies when the call returns and survives a restart, and that clearing it
// restores the configured one.
func TestSyncStandbys(t *testing.T) {
	for _, major := range []string{"15", postgrestest.NewestVersion()} {
		r := newRig(t, major, nil).primary()
		waits := func() bool { return r.commitWaits(300 * time.Millisecond) }
		from, err := r.SetSyncStandbys(t.Context(), `ANY 1 ("b-1",c)`)
		if err != nil || from == 0 || !waits() {
			t.Errorf("commits wait from %v on: %v; %v", from, waits(), err)
		}
		if st := r.Observe(t.Context()); st.SyncNames != `ANY 1 ("b-1",c)` || st.Current < from {
			t.Errorf("%q at %v, want it from %v on", st.SyncNames, st.Current, from)
		}
		r.refused(r.configure(with(r.settings(), "synchronous_standby_names", "other")))
		if got := r.sql("SHOW synchronous_standby_names"); got != `ANY 1 ("b-1",c)` {
			t.Errorf("the settings override the managed value: %s", got)
		}
		r.sql("ALTER SYSTEM SET synchronous_standby_names = ''")
		r.sql("SELECT pg_reload_conf()")
		if _, err := r.SetSyncStandbys(t.Context(), `ANY 1 ("b-1",c)`); err != nil || !waits() {
			t.Errorf("ALTER SYSTEM wins: %v", err)
		}
		r.sql("ALTER SYSTEM SET synchronous_commit = off")
		r.sql("SELECT pg_reload_conf()")
		require.Eventually(t, func() bool { return r.Observe(t.Context()).SyncCommit == "off" }, time.Minute,
			20*time.Millisecond, "the status must show the value for clients, not that of the agent's sessions")
		again, err := r.SetSyncStandbys(t.Context(), "")
		if got := r.sql("SHOW synchronous_standby_names"); err != nil || got != "other" || again <= from {
			t.Errorf("%s from %v on: %v", got, again, err)
		}
	}
}

// commitWaits reports whether a commit blocks on a standby for the given duration.
func (r *rig) commitWaits(long time.Duration) bool {
	r.t.Helper()
	conn := r.session("", map[string]string{"synchronous_commit": "on"})
	defer pgsql.Close(conn)
	ctx, cancel := context.WithTimeout(r.t.Context(), long)
	defer cancel()
	_, err := pgsql.QueryText(ctx, conn, emitMessageSQL)
	return err != nil
}

// TestCopyAcknowledgesNothing checks that a member that receives WAL during a clone does not count as a standby.
func TestCopyAcknowledgesNothing(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", func(c *Config) {
		// The clone takes a few seconds and reports its position every second.
		c.Name, c.BasebackupOptions = "b", []string{"max-rate=3M", "status-interval=1"}
	})
	_, err := a.SetSyncStandbys(t.Context(), "b")
	a.must(err)
	ctx, cancel := context.WithCancel(t.Context())
	copied := make(chan error, 1)
	go func() { copied <- b.Clone(ctx, a.source(), nil) }()
	for a.sql("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'") != "1" {
		require.Empty(t, copied, "the clone finished too early")
		<-time.After(10 * time.Millisecond)
	}
	time.AfterFunc(200*time.Millisecond, func() { a.sql("SELECT pg_switch_wal()") }) // it flushes complete segments
	require.True(t, a.commitWaits(4*time.Second), "a commit was acknowledged")
	require.Empty(t, copied, "the clone finished too early")
	cancel()
	<-copied
}
