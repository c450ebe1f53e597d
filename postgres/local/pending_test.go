//go:build linux

package local

import (
	"context"
	"maps"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// until polls until the status satisfies ok.
func (r *rig) until(what string, ok func(postgres.Status) bool) postgres.Status {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Minute)
	defer cancel()
	for {
		st := r.Observe(ctx)
		if ok(st) {
			return st
		}
		wait, end := context.WithTimeout(ctx, 50*time.Millisecond)
		<-wait.Done()
		end()
		if ctx.Err() != nil {
			r.t.Fatalf("%s: timed out; last status %+v", what, st)
		}
	}
}

func with(s postgres.Settings, pairs ...string) postgres.Settings {
	s.Parameters = maps.Clone(s.Parameters)
	for i := 0; i < len(pairs); i += 2 {
		s.Parameters[pairs[i]] = pairs[i+1]
	}
	return s
}

// TestPendingCommandLine checks that pending changes, including those of command line parameters, are reported with
// their old and new values and are cleared by a restart.
func TestPendingCommandLine(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	ctx := t.Context()
	changed := with(r.settings(), "max_connections", "120", "shared_buffers", "20MB", "work_mem", "5MB")
	done, err := r.Configure(ctx, changed, postgres.RolePrimary, postgres.Upstream{})
	r.must(err)
	if !done.Changed {
		t.Fatal("nothing to reload")
	}
	if st := r.Observe(ctx); st.PendingRestart["max_connections"] != (postgres.Change{Old: "100", New: "120"}) {
		t.Errorf("before the reload: %+v", st.PendingRestart)
	}
	st := r.until("both settings are pending", func(st postgres.Status) bool { return len(st.PendingRestart) == 2 })
	if st.PendingRestart["max_connections"] != (postgres.Change{Old: "100", New: "120"}) ||
		st.PendingRestart["shared_buffers"].Old != "16MB" {
		t.Errorf("%+v", st.PendingRestart)
	}
	if got := r.sql("SHOW work_mem"); got != "5MB" {
		t.Errorf("work_mem is %s", got)
	}
	r.proc.Stop(syscall.SIGINT)
	r.start(postgres.RolePrimary, changed, postgres.Upstream{})
	r.until("nothing is pending", func(st postgres.Status) bool { return st.Responding && len(st.PendingRestart) == 0 })
	if got := r.sql("SHOW max_connections"); got != "120" {
		t.Errorf("max_connections is %s", got)
	}
}

// TestRevertedChangeIsNotPending checks that a change that is reverted before a restart is no longer pending.
func TestRevertedChangeIsNotPending(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	r.refused(r.configure(with(r.settings(), "logging_collector", "on", "wal_buffers", "4MB",
		"max_files_per_process", "500")))
	r.until("the settings are pending", func(st postgres.Status) bool { return len(st.PendingRestart) == 3 })
	r.refused(r.configure(r.settings()))
	r.until("nothing is pending", func(st postgres.Status) bool { return st.Responding && len(st.PendingRestart) == 0 })
}

// TestNothingPendingAfterPromotion checks that recovery parameters removed by a promotion are not pending a restart.
func TestNothingPendingAfterPromotion(t *testing.T) {
	source := newRig(t, "15", nil)
	ctx := t.Context()
	source.must(source.Initdb(ctx, nil))
	source.start(postgres.RolePrimary, source.settings(), postgres.Upstream{})
	source.must(source.PrepareCluster(ctx))
	r := newRig(t, "15", nil)
	r.must(r.Clone(ctx, source.source(), nil))
	r.start(postgres.RoleReplica, r.settings(), postgres.Upstream{Name: "source", Host: "127.0.0.1", Port: source.port})
	r.until("the replica streams", func(st postgres.Status) bool { return st.Streaming })
	r.must(r.Promote(ctx, "", 0))
	_, err := r.Configure(ctx, r.settings(), postgres.RolePrimary, postgres.Upstream{})
	r.must(err)
	if got := r.sql("SELECT count(*) FROM pg_settings WHERE pending_restart"); got == "0" {
		t.Log("this PostgreSQL counts none of them") // nothing to leave out
	}
	if st := r.until("the server is a primary", func(st postgres.Status) bool {
		return st.Responding && st.Role == postgres.RolePrimary
	}); len(st.PendingRestart) != 0 {
		t.Errorf("%+v", st.PendingRestart)
	}
}

// TestLowerOnStandby checks that a standby starts with the primary's higher values from pg_control, and reports its
// lower values as pending until the primary has restarted. Raising them on the primary first pauses the standby's
// replay, which is reported.
func TestLowerOnStandby(t *testing.T) {
	source := newRig(t, "15", nil)
	ctx := t.Context()
	high := with(source.settings(), "max_connections", "150")
	source.must(source.Initdb(ctx, nil))
	source.start(postgres.RolePrimary, high, postgres.Upstream{})
	source.must(source.PrepareCluster(ctx))
	r := newRig(t, "15", nil)
	r.must(r.Clone(ctx, source.source(), nil))
	up := postgres.Upstream{Name: "source", Host: "127.0.0.1", Port: source.port}
	low := with(r.settings(), "max_connections", "110")
	r.start(postgres.RoleReplica, low, up)
	st := r.until("the replica streams", func(st postgres.Status) bool { return st.Streaming })
	if st.PendingRestart["max_connections"] != (postgres.Change{Old: "150", New: "110"}) || st.InsufficientParameter != "" {
		t.Fatalf("pending %+v, too low %q", st.PendingRestart, st.InsufficientParameter)
	}
	if got := r.sql("SHOW max_connections"); got != "150" {
		t.Errorf("max_connections is %s", got)
	}

	restart := func(r *rig, role postgres.Role, s postgres.Settings, up postgres.Upstream) {
		r.proc.Stop(syscall.SIGINT)
		r.start(role, s, up)
	}
	restart(source, postgres.RolePrimary, with(source.settings(), "max_connections", "110"), postgres.Upstream{})
	r.until("the primary's value has arrived", func(st postgres.Status) bool {
		return st.Control.Settings["max_connections"] == 110
	})
	restart(r, postgres.RoleReplica, low, up)
	st = r.until("the replica streams again", func(st postgres.Status) bool { return st.Streaming })
	if len(st.PendingRestart) != 0 || r.sql("SHOW max_connections") != "110" {
		t.Errorf("pending %+v", st.PendingRestart)
	}

	restart(source, postgres.RolePrimary, high, postgres.Upstream{})
	st = r.until("the replay is paused", func(st postgres.Status) bool { return st.ReplayPaused && st.InsufficientParameter != "" })
	if !strings.Contains(st.InsufficientParameter, "max_connections is 110, and the primary has 150") {
		t.Errorf("too low: %q", st.InsufficientParameter)
	}
	restart(r, postgres.RoleReplica, low, up)
	r.until("the replica streams and replays", func(st postgres.Status) bool {
		return st.Streaming && !st.ReplayPaused && st.InsufficientParameter == ""
	})
}

// TestReportedSettingsHaveNoSecrets covers the values that the agent publishes in the DCS.
func TestReportedSettingsHaveNoSecrets(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	done := r.configure(with(r.settings(), "bonjour_name", "user=a password=hidden", "statement_timeout", "password=hidden"))
	require.Len(t, done.Rejected, 1)
	require.Contains(t, done.Rejected[0].Reason, "password=<redacted>")
	st := r.until("the setting is pending", func(st postgres.Status) bool { return len(st.PendingRestart) == 1 })
	require.Equal(t, "user=a password=<redacted>", st.PendingRestart["bonjour_name"].New)
}
