//go:build linux

package local

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// PostgreSQL 17 lets a standby that has caught up from the archive stream through its invalidated slot.
func TestInvalidatedSlotInUseIsRecreated(t *testing.T) {
	r := newRig(t, "17", nil)
	r.must(r.Initdb(t.Context(), nil))
	s := r.logicalSettings()
	s.Parameters["max_slot_wal_keep_size"] = "1MB"
	s.Parameters["min_wal_size"] = "32MB"
	r.start(postgres.RolePrimary, s, postgres.Upstream{})
	r.must(r.PrepareCluster(t.Context()))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	w := postgres.DesiredSlots{LeaderKnown: true, Wanted: map[string]postgres.DesiredSlot{"pg2": {Used: true}}}
	sync := func() (invalidated string) {
		_, err := r.SyncSlots(ctx, w)
		r.must(err)
		return r.sql("SELECT invalidation_reason IS NOT NULL FROM pg_replication_slots WHERE slot_name = 'pg2'")
	}
	sync()
	for n := 0; r.sql("SELECT wal_status FROM pg_replication_slots") != "lost"; n++ {
		require.Less(t, n, 20)
		r.sql("CREATE TABLE public.t" + strconv.Itoa(n) + " ()")
		r.sql("SELECT pg_switch_wal()")
		r.sql("CHECKPOINT")
	}
	stream := func(command string) *pgproto3.Frontend {
		conn, err := r.client.Connect(ctx, pgclient.Target{Host: "127.0.0.1", Port: r.port, Account: pgclient.Superuser,
			Database: "postgres", Params: map[string]string{"replication": "database"}})
		r.must(err)
		t.Cleanup(func() { pgsql.Close(conn) })
		conn.Frontend().Send(&pgproto3.Query{String: command})
		r.must(conn.Frontend().Flush())
		response, err := conn.ReceiveMessage(ctx)
		r.must(err)
		require.IsType(t, &pgproto3.CopyBothResponse{}, response)
		return conn.Frontend()
	}
	standby := stream("START_REPLICATION SLOT pg2 " + r.sql("SELECT pg_current_wal_flush_lsn()"))
	flushed, err := strconv.ParseUint(r.sql("SELECT pg_current_wal_flush_lsn() - '0/0'"), 10, 64)
	r.must(err)
	statusUpdate := [34]byte{'r'}
	binary.BigEndian.PutUint64(statusUpdate[9:], flushed)
	standby.Send(&pgproto3.CopyData{Data: statusUpdate[:]})
	r.must(standby.Flush())
	require.Eventually(t, func() bool { return r.sql("SELECT wal_status FROM pg_replication_slots") == "unreserved" },
		time.Minute, 50*time.Millisecond, "pg_replication_slots no longer calls the slot lost")

	r.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)")
	r.sql("ALTER SYSTEM SET synchronized_standby_slots = 'pg2'")
	r.sql("SELECT pg_reload_conf()")
	stream("START_REPLICATION SLOT cdc LOGICAL 0/0")
	require.Eventually(t, func() bool {
		r.sql("SELECT pg_logical_emit_message(true, 'test', '')")
		inspection, err := r.Inspect(ctx)
		return err == nil && slices.Equal(inspection.BlockingSlots, []string{"pg2"})
	}, time.Minute, 50*time.Millisecond, "the slot blocks the logical consumer")

	w.Keep = true
	require.Equal(t, "t", sync())
	w.Keep = false
	require.Equal(t, "f", sync())
}
