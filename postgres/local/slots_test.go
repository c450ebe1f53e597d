//go:build linux

package local

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/wal"
)

// TestSyncSlotsFastPath checks that SyncSlots opens no connection while all slots exist, even to advance them. A wrong
// password would reveal a login.
func TestSyncSlotsFastPath(t *testing.T) {
	r := newRig(t, "15", nil).primary()
	want := map[string]wal.LSN{"b": 0, "c": 0}
	r.must(r.slotsAt(want))
	if st := r.Observe(t.Context()); len(st.Slots) != 2 {
		t.Fatalf("slots %+v, want b and c", st.Slots)
	}
	r.sql("SELECT pg_switch_wal()")
	wrong := pgclient.Credentials{Username: r.cfg.Superuser.Username, Password: "wrong"}
	restore := r.client.OverrideCredentials(pgclient.Superuser, wrong)
	r.must(r.slotsAt(want))
	newer := r.Observe(t.Context()).Current
	r.must(r.slotsAt(map[string]wal.LSN{"b": newer, "c": 0}))
	for _, slot := range r.Observe(t.Context()).Slots {
		if slot.Name == "b" && slot.RestartLSN != newer {
			t.Errorf("slot b is at %v, not advanced to %v", slot.RestartLSN, newer)
		}
	}
	if err := r.slotsAt(map[string]wal.LSN{"b": 0}); err == nil {
		t.Error("dropping c needs a connection, which must fail")
	}
	restore()
	r.sql("SELECT pg_drop_replication_slot('c')")
	restore = r.client.OverrideCredentials(pgclient.Superuser, wrong)
	if err := r.slotsAt(want); err == nil {
		t.Error("creating c needs a connection, which must fail")
	}
	restore()
	r.must(r.slotsAt(want))
	if st := r.Observe(t.Context()); len(st.Slots) != 2 {
		t.Errorf("slots %+v, want b and c again", st.Slots)
	}

	r.sql("SELECT pg_switch_wal(), pg_drop_replication_slot('b')")
	newer = r.Observe(t.Context()).Current
	r.must(r.slotsAt(map[string]wal.LSN{"b": newer, "c": newer}))
	for _, slot := range r.Observe(t.Context()).Slots {
		if slot.RestartLSN != newer {
			t.Errorf("slot %s is at %v, although its consumer has reached %v", slot.Name, slot.RestartLSN, newer)
		}
	}
}

// TestPolledSlot covers a consumer that polls with SQL: its slot is never seen active, but advances.
func TestPolledSlot(t *testing.T) {
	now := time.Hour
	r := newRig(t, "15", func(c *Config) { c.Now = func() time.Duration { return now } }).primary()
	r.sql("SELECT pg_create_physical_replication_slot('theirs', true)")
	sync := func() int {
		_, err := r.SyncSlots(t.Context(), postgres.DesiredSlots{UnusedTimeout: time.Minute})
		r.must(err)
		return len(r.Observe(t.Context()).Slots)
	}
	for n := range 4 {
		require.Equal(t, 1, sync())
		now += 40 * time.Second
		r.sql("CREATE TABLE public.t" + strconv.Itoa(n) + " ()")
		r.sql("SELECT pg_replication_slot_advance('theirs', pg_current_wal_lsn())")
	}
	require.Equal(t, 1, sync())
	now += time.Minute
	require.Equal(t, 0, sync())
}

// TestLostSlot checks that only an operator replaces an invalidated logical slot, because PostgreSQL silently lets the consumer
// of a new slot skip the gap.
func TestLostSlot(t *testing.T) {
	r := newRig(t, "15", nil)
	r.must(r.Initdb(t.Context(), nil))
	s := r.logicalSettings()
	s.Parameters["max_slot_wal_keep_size"], s.Parameters["min_wal_size"] = "1MB", "32MB"
	r.start(postgres.RolePrimary, s, postgres.Upstream{})
	r.must(r.PrepareCluster(t.Context()))
	w := postgres.DesiredSlots{LeaderKnown: true, Wanted: map[string]postgres.DesiredSlot{
		"l": {Database: "postgres", Plugin: "test_decoding", Used: true}}}
	sync := func() {
		_, err := r.SyncSlots(t.Context(), w)
		r.must(err)
	}
	sync()
	for n := 0; r.sql("SELECT wal_status FROM pg_replication_slots") != "lost"; n++ {
		require.Less(t, n, 20)
		r.sql("CREATE TABLE public.t" + strconv.Itoa(n) + " ()")
		r.sql("SELECT pg_switch_wal()")
		r.sql("CHECKPOINT")
	}
	sync()
	require.Equal(t, "lost", r.sql("SELECT wal_status FROM pg_replication_slots"))
	r.sql("SELECT pg_drop_replication_slot('l')")
	sync()
	require.Equal(t, "0", r.sql("SELECT count(*) FROM pg_logical_slot_get_changes('l', NULL, NULL)"))
}
