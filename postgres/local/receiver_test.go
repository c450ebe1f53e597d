//go:build linux

package local

import (
	"context"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// TestStopReceiving checks that a replica receives no WAL after the call returns, despite a replay backlog and an
// active primary, and that it can follow again afterwards.
func TestStopReceiving(t *testing.T) {
	for _, major := range []string{"15", postgrestest.NewestVersion()} {
		t.Run(major, func(t *testing.T) {
			a := newRig(t, major, nil).primary()
			b := newRig(t, major, nil).follow(a)
			a.sql("CREATE TABLE public.t (i int)")
			a.sql("INSERT INTO public.t SELECT generate_series(1, 300000)")
			for range 3 {
				_, err := b.Configure(t.Context(), b.settings(), postgres.RoleReplica, postgres.Upstream{})
				b.must(err)
				began := time.Now()
				b.must(b.StopReceiving(t.Context()))
				took := time.Since(began)
				end := b.Observe(t.Context())
				a.sql("INSERT INTO public.t SELECT generate_series(1, 1000)")
				require.Equal(t, "0", a.sql("SELECT count(*) FROM pg_stat_replication"))
				now := b.Observe(t.Context())
				require.Equal(t, end.Position(), now.Position())
				require.False(t, now.Streaming || now.ReplayPaused)
				t.Logf("took %v", took)
				_, err = b.Configure(t.Context(), b.settings(), postgres.RoleReplica, a.asUpstream())
				b.must(err)
				b.waitRows(a)
			}
			require.ErrorContains(t, b.StopReceiving(t.Context()), "primary_conninfo is still set")
		})
	}
}

// TestStopReceivingWithoutReplay checks that a standby whose replay is paused or delayed can join a quorum (rule R15). Its
// replay stays where it is, and it starts no WAL receiver when replay continues.
//
//make:ci
func TestStopReceivingWithoutReplay(t *testing.T) {
	for _, waitEvent := range []string{"RecoveryPause", "RecoveryApplyDelay"} {
		t.Run(waitEvent, func(t *testing.T) {
			a := newRig(t, postgrestest.NewestVersion(), nil).primary()
			b := newRig(t, postgrestest.NewestVersion(), nil).follow(a)
			startupWaitsFor := func(event string) bool {
				return b.sql("SELECT coalesce(wait_event, '') FROM pg_stat_activity WHERE backend_type = 'startup'") == event
			}
			settings := b.settings()
			if waitEvent == "RecoveryPause" {
				b.sql("SELECT pg_wal_replay_pause()")
			} else {
				settings.RecoveryConf = map[string]string{"recovery_min_apply_delay": "1h"}
			}
			_, err := b.Configure(t.Context(), settings, postgres.RoleReplica, a.asUpstream())
			b.must(err)
			b.eventually("replay waits", func() bool {
				a.sql("SELECT pg_current_xact_id(), pg_logical_emit_message(true, 'p', 'flush')")
				return startupWaitsFor(waitEvent)
			})
			replayed := b.sql("SELECT pg_last_wal_replay_lsn()")

			_, err = b.Configure(t.Context(), settings, postgres.RoleReplica, postgres.Upstream{})
			b.must(err)
			b.eventually("the standby stops receiving", func() bool { return b.StopReceiving(t.Context()) == nil })
			require.Equal(t, replayed, b.sql("SELECT pg_last_wal_replay_lsn()"))
			require.Equal(t, waitEvent == "RecoveryPause", b.sql("SELECT pg_get_wal_replay_pause_state()") == "paused")

			received := b.sql("SELECT pg_last_wal_receive_lsn()")
			a.sql("CREATE TABLE public.t ()")
			b.sql("SELECT pg_wal_replay_resume()")
			_, err = b.Configure(t.Context(), b.settings(), postgres.RoleReplica, postgres.Upstream{})
			b.must(err)
			b.eventually("replay has run out of WAL", func() bool { return startupWaitsFor("RecoveryRetrieveRetryInterval") })
			require.Equal(t, received, b.sql("SELECT pg_last_wal_receive_lsn()"))
		})
	}
}

// TestStopReceivingInPIDNamespace runs the standby as fence.pid_namespace does, so that the PID that PostgreSQL reports for its WAL
// receiver means another process to the agent. Replay is paused, because the startup process would stop the receiver itself.
func TestStopReceivingInPIDNamespace(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	b.proc.Stop(syscall.SIGINT)
	command, err := b.Command(t.Context(), postgres.RoleReplica)
	b.must(err)
	command.Args = append([]string{"--map-current-user", "--pid", "--kill-child", command.Path}, command.Args...)
	command.Path = "unshare"
	b.proc = pgtest.Start(t, command)
	b.eventually("the standby streams", func() bool { return b.Observe(t.Context()).Streaming })
	b.sql("SELECT pg_wal_replay_pause()")
	b.eventually("replay is paused", func() bool { return b.sql("SELECT pg_get_wal_replay_pause_state()") == "paused" })

	_, err = b.Configure(t.Context(), b.settings(), postgres.RoleReplica, postgres.Upstream{})
	b.must(err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	b.must(b.StopReceiving(ctx))
	require.Empty(t, b.sql(receiverPIDsSQL))
}

// TestNoUpstream checks that a replica without an upstream ignores primary_conninfo in the base file.
func TestNoUpstream(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	own, err := os.ReadFile(b.dir.BaseConfigFile())
	b.must(err)
	own = append(own, "\nprimary_conninfo = 'host=127.0.0.1 port=1'\nprimary_slot_name = 'former'\n"...)
	b.must(os.WriteFile(b.dir.BaseConfigFile(), own, 0o600))
	_, err = b.Configure(t.Context(), b.settings(), postgres.RoleReplica, postgres.Upstream{})
	b.must(err)
	require.Empty(t, b.sql("SHOW primary_conninfo")+b.sql("SHOW primary_slot_name"))
	b.must(b.StopReceiving(t.Context()))
}

// TestStopReceivingTimeout checks that replay is not left paused if the call times out on a busy startup process.
func TestStopReceivingTimeout(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	_, err := b.Configure(t.Context(), b.settings(), postgres.RoleReplica, postgres.Upstream{})
	b.must(err)
	startup, err := strconv.Atoi(b.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"))
	b.must(err)
	b.must(syscall.Kill(startup, syscall.SIGSTOP))
	running := func() bool { return b.sql("SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'DO %'") != "0" }
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- b.StopReceiving(ctx) }()
	b.eventually("the statement has started", func() bool { return len(result) > 0 || running() })
	cancel()
	err = <-result
	b.eventually("the statement has finished", func() bool { return !running() })
	b.must(syscall.Kill(startup, syscall.SIGCONT))
	require.ErrorContains(t, err, "the startup process has reloaded its settings")
	require.False(t, b.Observe(t.Context()).ReplayPaused)
	b.must(b.StopReceiving(t.Context()))
}
