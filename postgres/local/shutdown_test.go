//go:build linux

package local

import (
	"context"
	"encoding/binary"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// openSession opens a connection that stays open until the test ends.
func (r *rig) openSession(params map[string]string) *pgconn.PgConn {
	r.t.Helper()
	conn, err := r.client.Connect(r.t.Context(), pgclient.Target{Host: "127.0.0.1", Port: r.port, Account: pgclient.Superuser, Params: params})
	r.must(err)
	r.t.Cleanup(func() { _ = conn.Conn().Close() })
	return conn
}

// sendOnly sends a statement and never reads the response.
func (r *rig) sendOnly(conn *pgconn.PgConn, statement string) {
	r.t.Helper()
	conn.Frontend().Send(&pgproto3.Query{String: statement})
	r.must(conn.Frontend().Flush())
}

// stalledStandby connects a physical replication client that reads nothing.
func (r *rig) stalledStandby(name string) *pgconn.PgConn {
	r.t.Helper()
	conn, err := r.client.Connect(r.t.Context(), pgclient.Target{Host: "127.0.0.1", Port: r.port, Account: pgclient.Replication, Replication: true,
		Params: map[string]string{"application_name": name}})
	r.must(err)
	r.t.Cleanup(func() { _ = conn.Conn().Close() })
	r.sendOnly(conn, "START_REPLICATION "+r.sql("SELECT pg_current_wal_flush_lsn()"))
	return conn
}

// fastShutdown requests a fast shutdown, and returns the result of ExpediteShutdown.
func (r *rig) fastShutdown(ctx context.Context, plan postgres.ShutdownPlan) <-chan []string {
	r.t.Helper()
	pid, err := r.dir.PostmasterPID()
	r.must(err)
	r.must(syscall.Kill(pid, syscall.SIGINT))
	lingering := make(chan []string, 1)
	go func() { lingering <- r.ExpediteShutdown(ctx, plan) }()
	return lingering
}

func (r *rig) controlState() postgres.ControlState {
	control, _ := datadir.ReadControl(r.cfg.DataDir)
	return control.State
}

// fillSendBuffers writes WAL until the given number of physical WAL senders are blocked by full socket buffers.
func (r *rig) fillSendBuffers(senders int) {
	r.t.Helper()
	r.eventually("the send buffers are full", func() bool {
		r.sql("SELECT pg_logical_emit_message(true, 'p', repeat('x', 2000000))")
		return r.sql(`SELECT count(*) FROM pg_stat_replication JOIN pg_stat_activity USING (pid)
			WHERE datid IS NULL AND wait_event = 'WalSenderMain' AND pg_current_wal_flush_lsn() - sent_lsn > 8000000`) ==
			strconv.Itoa(senders)
	})
}

// queueKeepalives makes the blocked WAL sender of a stalled standby queue about 2 MB of keepalive messages.
//
// A WAL sender delays the shutdown checkpoint only while it has unsent output, and it queues at most 128 kB of WAL. A
// socket that was full accepts a few hundred kB more when the last acknowledgment arrives, which is late on a busy
// machine. Full send buffers alone therefore do not guarantee that the shutdown waits.
func (r *rig) queueKeepalives(standby *pgconn.PgConn) {
	r.t.Helper()
	const count = 100_000
	// A standby status update has the write, flush and apply positions, a timestamp, and a flag that requests a reply.
	update := [34]byte{0: 'r', 33: 1}
	for i := range uint64(count) {
		binary.BigEndian.PutUint64(update[1:], i+1)
		standby.Frontend().Send(&pgproto3.CopyData{Data: update[:]})
	}
	r.must(standby.Frontend().Flush())
	r.eventually("the WAL sender has read every status update", func() bool {
		return r.sql("SELECT count(*) FROM pg_stat_replication WHERE write_lsn - '0/0' = "+strconv.Itoa(count)) == "1"
	})
}

// TestExpediteShutdown checks that a fast shutdown reaches its checkpoint despite clients that would each block it, that
// a healthy standby still receives the checkpoint, and that a hung archiver is reported.
//
//make:ci
func TestExpediteShutdown(t *testing.T) {
	a := newRig(t, postgrestest.NewestVersion(), nil)
	a.must(a.Initdb(t.Context(), nil))
	settings := a.settings()
	settings.Parameters["wal_level"] = "logical"
	settings.Parameters["wal_sender_timeout"] = "0"
	settings.Parameters["wal_keep_size"] = "128MB"
	settings.Parameters["archive_mode"] = "on"
	settings.Parameters["archive_command"] = "sleep 120"
	a.start(postgres.RolePrimary, settings, postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	b := newRig(t, postgrestest.NewestVersion(), nil).follow(a)

	a.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")
	a.sendOnly(a.openSession(map[string]string{"replication": "database"}), "START_REPLICATION SLOT cdc LOGICAL 0/0")
	stalled := a.stalledStandby("stalled")
	a.sendOnly(a.openSession(nil), "SELECT repeat('x', 1000000) FROM generate_series(1, 100)")
	a.sendOnly(a.openSession(nil), "COPY (SELECT 1) TO PROGRAM 'trap \"\" TERM; sleep 120'")
	a.fillSendBuffers(1)
	a.queueKeepalives(stalled)
	a.eventually("the COPY runs", func() bool {
		return a.sql("SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'COPY%'") == "1"
	})
	senders := a.until("three WAL senders", func(s postgres.Status) bool { return len(s.Walsenders) == 3 }).Walsenders
	b.eventually("the healthy standby has caught up", func() bool {
		return b.Observe(t.Context()).Received >= a.Observe(t.Context()).Current
	})
	a.must(syscall.Kill(int(a.openSession(nil).PID()), syscall.SIGSTOP))

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	progressed := false
	lingering := <-a.fastShutdown(ctx, postgres.ShutdownPlan{Expendable: senders, OnProgress: func() { progressed = true }})
	require.True(t, progressed)
	require.Equal(t, postgres.ControlShutDown, a.controlState())
	require.Contains(t, strings.Join(lingering, "\n"), "archiver")
	control, err := datadir.ReadControl(a.cfg.DataDir)
	a.must(err)
	b.until("the healthy standby has the shutdown checkpoint", func(s postgres.Status) bool {
		return s.Received > control.Checkpoint.LSN
	})
}

// TestExpediteShutdownKeepsTheCandidate freezes the candidate and another standby. Only the other one is disconnected,
// and the candidate receives the shutdown checkpoint when it continues.
//
//make:ci
func TestExpediteShutdownKeepsTheCandidate(t *testing.T) {
	a := newRig(t, postgrestest.NewestVersion(), nil).primary()
	b := newRig(t, postgrestest.NewestVersion(), nil).follow(a)
	b.until("the replica streams", func(s postgres.Status) bool { return s.Streaming })
	receiver, err := strconv.Atoi(b.sql("SELECT pid FROM pg_stat_wal_receiver"))
	b.must(err)
	b.must(syscall.Kill(receiver, syscall.SIGSTOP))
	other := a.stalledStandby("other")
	a.fillSendBuffers(2)
	a.queueKeepalives(other)
	var plan postgres.ShutdownPlan
	for _, w := range a.until("two WAL senders", func(s postgres.Status) bool { return len(s.Walsenders) == 2 }).Walsenders {
		if w.ApplicationName == "other" {
			plan.Expendable = append(plan.Expendable, w)
		} else {
			plan.Protected = append(plan.Protected, w)
		}
	}

	a.fastShutdown(t.Context(), plan)
	a.eventually("the other standby is disconnected", func() bool { return pgproc.HasExited(plan.Expendable[0].PID) })
	require.False(t, pgproc.HasExited(plan.Protected[0].PID))
	b.must(syscall.Kill(receiver, syscall.SIGCONT))
	a.eventually("the shutdown is clean", func() bool { return a.controlState() == postgres.ControlShutDown })
	control, err := datadir.ReadControl(a.cfg.DataDir)
	a.must(err)
	b.until("the candidate has the shutdown checkpoint", func(s postgres.Status) bool {
		return s.Received > control.Checkpoint.LSN
	})
}
