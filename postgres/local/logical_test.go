//go:build linux

package local

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/slots"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// desiredLogicalSlots returns the desired slots: a logical slot on both servers, and the standby's slot on the primary.
func desiredLogicalSlots(leader, standby *rig) (onLeader, onStandby postgres.DesiredSlots) {
	slot := postgres.DesiredSlot{Database: "postgres", Plugin: "test_decoding", Used: true}
	onLeader = postgres.DesiredSlots{LeaderKnown: true, Wanted: map[string]postgres.DesiredSlot{"l": slot,
		standby.cfg.Name: {Used: true}}}
	slot.Used, slot.At = false, 1
	onStandby = postgres.DesiredSlots{LeaderKnown: true, Wanted: map[string]postgres.DesiredSlot{"l": slot}, Direct: true,
		Leader: leader.source(), LeaderSlot: standby.cfg.Name}
	return onLeader, onStandby
}

// logicalPair is a primary with the slot l, and a standby that streams from it.
func logicalPair(t *testing.T, major string) (a, b *rig) {
	rewinds := Credentials{Username: "rewinds", Password: "canary-4713"}
	a = newRig(t, major, func(c *Config) { c.Name, c.Rewind = "a", rewinds })
	b = newRig(t, major, func(c *Config) { c.Name, c.Rewind = "b", rewinds })
	a.must(a.Initdb(t.Context(), nil))
	a.start(postgres.RolePrimary, a.logicalSettings(), postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	plan, _ := desiredLogicalSlots(a, b)
	missing, err := a.SyncSlots(t.Context(), plan)
	if err != nil || len(missing) > 0 {
		t.Fatal(missing, err)
	}
	b.must(b.Clone(t.Context(), a.source(), nil))
	b.start(postgres.RoleReplica, b.logicalSettings(), b.behind(a))
	return a, b
}

func (r *rig) logicalSettings() postgres.Settings {
	s := r.settings()
	s.Parameters["wal_level"] = "logical"
	s.Slots = postgres.SlotSettings{Feedback: true, Synced: true}
	return s
}

func (r *rig) behind(a *rig) postgres.Upstream {
	return postgres.Upstream{Name: "a", Host: "127.0.0.1", Port: a.port, Slot: r.cfg.Name}
}

// slot returns the observed state of the logical slot l.
func (r *rig) slot() (postgres.Slot, bool) {
	slots := r.Observe(r.t.Context()).Slots
	i := slices.IndexFunc(slots, func(s postgres.Slot) bool { return s.Name == "l" && s.Type == "logical" })
	if i < 0 {
		return postgres.Slot{}, false
	}
	return slots[i], true
}

// failOver consumes some changes, promotes the standby, and checks that it delivers the remaining ones.
func failOver(t *testing.T, a, b *rig, sync func()) {
	t.Helper()
	consume(t, a, b, sync)
	a.sql("INSERT INTO public.t VALUES (4711)")
	b.waitRows(a)
	a.proc.Stop(syscall.SIGINT)
	b.must(b.Promote(t.Context(), "", 0))
	got := b.sql("SELECT count(*) FROM pg_logical_slot_get_changes('l', NULL, NULL) WHERE data LIKE '%4711%'")
	if got != "1" {
		t.Errorf("after the failover the consumer receives the unconsumed change %s times", got)
	}
}

// consume advances the slot until the standby's copy is ready for failover.
func consume(t *testing.T, a, b *rig, sync func()) {
	t.Helper()
	a.sql("CREATE TABLE public.t (i int)")
	for deadline := time.Now().Add(time.Minute); ; {
		a.sql("INSERT INTO public.t VALUES (1)")
		a.must(a.Checkpoint(t.Context())) // logs the running transactions, which lets a slot advance
		a.sql("SELECT count(*) FROM pg_logical_slot_get_changes('l', NULL, NULL)")
		sync()
		if slot, ok := b.slot(); ok && slot.Unready == "" {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("the slot cannot be used: %+v %v\n%s", slot, ok, b.proc.LogTail())
		}
		<-time.After(100 * time.Millisecond)
	}
}

// TestSyncedSlotIsDropped checks that a synced slot, which only PostgreSQL may drop, disappears with the primary's.
func TestSyncedSlotIsDropped(t *testing.T) {
	a, b := logicalPair(t, postgrestest.NewestVersion())
	onLeader, onStandby := desiredLogicalSlots(a, b)
	sync := func() {
		_, err := b.SyncSlots(t.Context(), onStandby)
		b.must(err)
	}
	consume(t, a, b, sync)
	delete(onLeader.Wanted, "l")
	delete(onStandby.Wanted, "l")
	sync()
	if _, ok := b.slot(); !ok {
		t.Error("the slot was dropped before the primary dropped it")
	}
	_, err := a.SyncSlots(t.Context(), onLeader)
	a.must(err)
	b.eventually("the slot is dropped", func() bool { sync(); _, ok := b.slot(); return !ok })
}

// TestStalledSlotSyncIsNotRepeated has a slot that is older than the standby, and whose consumer is idle. PostgreSQL logs each attempt
// to synchronize it. By itself, it makes eight in the first minute, and then two in a minute.
func TestStalledSlotSyncIsNotRepeated(t *testing.T) {
	a, b := logicalPair(t, "17")
	_, plan := desiredLogicalSlots(a, b)
	b.eventually("the slot has stalled", func() bool { return b.sql("SELECT bool_or(temporary) FROM pg_replication_slots") == "t" })
	sync := func() {
		_, err := b.SyncSlots(t.Context(), plan)
		b.must(err)
	}
	for range 60 {
		sync()
	}
	log, err := os.ReadFile(b.cfg.ServerLog)
	b.must(err)
	attempts := bytes.Count(log, []byte("could not synchronize replication slot"))
	t.Logf("%d attempts", attempts)
	require.Positive(t, attempts)
	require.Less(t, attempts, 20)
	consume(t, a, b, sync)
}

// TestLogicalSlotCopied checks that before PostgreSQL 17 a logical slot is copied to a replica as a file and advanced
// there, and that a failover loses no changes.
func TestLogicalSlotCopied(t *testing.T) {
	a, b := logicalPair(t, "15")
	_, plan := desiredLogicalSlots(a, b)
	missing, err := b.SyncSlots(t.Context(), plan)
	if err != nil || len(missing) > 0 {
		t.Errorf("a replica that lacks the slot's WAL asks for a restart for %v, %v", missing, err)
	}
	for i := 0; len(missing) == 0; i++ {
		if i > 100 {
			t.Fatal("the slot never became ready to be copied")
		}
		a.must(a.Checkpoint(t.Context())) // logs the running transactions, which lets a slot advance
		a.sql("SELECT count(*) FROM pg_logical_slot_get_changes('l', NULL, NULL)")
		missing, err = b.SyncSlots(t.Context(), plan)
		b.must(err)
	}
	// An unreadable state file must not cause repeated restarts of the replica.
	rights := "EXECUTE ON FUNCTION pg_catalog.pg_read_binary_file(text) "
	a.sql("REVOKE " + rights + "FROM " + a.client.WorkingCredentials(pgclient.Rewind).Username)
	if missing, err := b.SyncSlots(t.Context(), plan); err == nil || len(missing) > 0 {
		t.Errorf("a slot that cannot be copied: %v, %v", missing, err)
	}
	a.sql("GRANT " + rights + "TO " + a.client.WorkingCredentials(pgclient.Rewind).Username)
	if err := b.CopySlots(t.Context(), plan, missing); err == nil {
		t.Error("slots were copied into a running server")
	}
	b.proc.Stop(syscall.SIGINT)
	b.must(b.CopySlots(t.Context(), plan, append(missing, "none")))
	b.start(postgres.RoleReplica, b.logicalSettings(), b.behind(a))
	if slot, ok := b.slot(); !ok || slot.Unready == "" || slot.Plugin != "test_decoding" ||
		slot.Database != "postgres" {
		t.Errorf("status of a newly copied slot: %+v %v", slot, ok)
	}
	failOver(t, a, b, func() {
		onLeader, _ := a.slot()
		desired := plan.Wanted["l"]
		desired.At = onLeader.Confirmed
		plan.Wanted["l"] = desired
		if missing, err := b.SyncSlots(t.Context(), plan); err != nil || len(missing) > 0 {
			t.Fatal(missing, err)
		}
	})
}

// TestLogicalSlotSynced checks that PostgreSQL 17 and later synchronize the slot without a restart.
func TestLogicalSlotSynced(t *testing.T) {
	for _, major := range []string{"17", "18", "19"} {
		t.Run(major, func(t *testing.T) {
			a, b := logicalPair(t, major)
			state, err := os.ReadFile(a.dir.Join("pg_replslot", "l", "state"))
			a.must(err)
			const versionAt, syncedAt, fileSize = 8, 193, 200 // see ReplicationSlotOnDisk
			if v := binary.NativeEndian.Uint32(state[versionAt:]); v != 5 || len(state) != fileSize ||
				state[syncedAt] != 0 || state[syncedAt+1] != 1 {
				t.Errorf("the file of a slot has the format %d, %d bytes, and ends with % x", v, len(state), state[190:])
			}
			if same, err := slots.StateForReplica(state, false); err != nil || !slices.Equal(same, state) {
				t.Errorf("checksum mismatch: %v\n% x\n% x", err, state[:16], same[:16])
			}
			_, plan := desiredLogicalSlots(a, b)
			failOver(t, a, b, func() {
				_, err := b.SyncSlots(t.Context(), plan) // It offers a copy while the synchronization waits for the consumer.
				b.must(err)
			})
			_, err = b.SyncSlots(t.Context(), postgres.DesiredSlots{LeaderKnown: true, UnusedTimeout: time.Hour})
			b.must(err)
			if _, ok := b.slot(); ok {
				t.Error("a slot that is no longer configured still exists")
			}
		})
	}
}

// TestSlotsOfADemotedCluster checks that a standby cluster drops its logical slots, which would retain WAL until the
// disk is full. On PostgreSQL 17 and later, a replica must be stopped for that.
func TestSlotsOfADemotedCluster(t *testing.T) {
	for _, major := range []string{"15", "17", "18", "19"} {
		t.Run(major, func(t *testing.T) {
			a, b := logicalPair(t, major)
			_, onStandby := desiredLogicalSlots(a, b)
			if major != "15" {
				consume(t, a, b, func() { _, err := b.SyncSlots(t.Context(), onStandby); b.must(err) })
			}
			a.proc.Stop(syscall.SIGINT)
			a.start(postgres.RoleReplica, a.logicalSettings(), postgres.Upstream{}) // WAL comes from an archive
			w := postgres.DesiredSlots{UnusedTimeout: time.Hour, StandbyCluster: true,
				Wanted: map[string]postgres.DesiredSlot{b.cfg.Name: {Used: true}}}
			sync := func(r *rig) (missing []string, exists bool) {
				missing, err := r.SyncSlots(t.Context(), w)
				r.must(err)
				_, exists = r.slot()
				return missing, exists
			}
			if _, exists := sync(a); major != "15" && !exists {
				t.Error("the slot was dropped while the leader is unknown, although this member may become the primary again")
			}
			w.LeaderKnown = true
			if missing, exists := sync(a); exists || len(missing) > 0 {
				t.Error("the slot still exists")
			}

			w.Wanted, w.Leader, w.Direct, w.LeaderSlot = nil, a.source(), true, b.cfg.Name
			missing, exists := sync(b)
			if !exists && len(missing) == 0 {
				return
			}
			require.Equal(t, []string{"l"}, missing)
			b.proc.Stop(syscall.SIGINT)
			b.must(b.CopySlots(t.Context(), w, missing))
			b.start(postgres.RoleReplica, b.logicalSettings(), b.behind(a))
			if missing, exists := sync(b); exists || len(missing) > 0 {
				t.Errorf("the slot still exists after a restart: %v", missing)
			}
		})
	}
}

// TestUndesiredSlots covers slots that are not desired or differ from their definition.
func TestUndesiredSlots(t *testing.T) {
	r := newRig(t, "17", nil)
	r.must(r.Initdb(t.Context(), nil))
	r.start(postgres.RolePrimary, r.logicalSettings(), postgres.Upstream{})
	r.must(r.PrepareCluster(t.Context()))
	r.sql("SELECT pg_create_logical_replication_slot('mine', 'test_decoding'), pg_create_physical_replication_slot('p')," +
		"pg_create_logical_replication_slot('other', 'pgoutput'), pg_create_logical_replication_slot('survives', 'pgoutput', failover => true)," +
		"pg_create_physical_replication_slot('l', true), pg_create_logical_replication_slot('old', 'test_decoding')")
	logical := postgres.DesiredSlot{Database: "postgres", Plugin: "test_decoding"}
	w := postgres.DesiredSlots{LeaderKnown: true, UnusedTimeout: time.Hour, Keep: true, Wanted: map[string]postgres.DesiredSlot{
		"l":   logical,
		"old": logical}}
	names := func() string {
		return r.sql("SELECT string_agg(slot_name || '=' || coalesce(plugin, '') || CASE WHEN failover THEN '!' ELSE '' END, ' ' ORDER BY slot_name) FROM pg_replication_slots")
	}
	if _, err := r.SyncSlots(t.Context(), w); err == nil {
		t.Error("the slot l has another type and must not be replaced during a pause")
	}
	w.Keep = false
	for _, c := range []struct {
		unasked time.Duration
		want    string
	}{
		{time.Hour, "l=test_decoding! mine=test_decoding old=test_decoding! other=pgoutput p= survives=pgoutput!"},
		{0, "l=test_decoding! mine=test_decoding old=test_decoding! other=pgoutput survives=pgoutput!"}, // other is too new
	} {
		w.UnusedTimeout, w.Ignored = c.unasked, []postgres.SlotMatch{{Plugin: "test_decoding", Type: "logical"}}
		_, err := r.SyncSlots(t.Context(), w)
		r.must(err)
		if got := names(); got != c.want {
			t.Errorf("not configured for %v: %s, want %s", c.unasked, got, c.want)
		}
	}
	w.UnusedTimeout, w.Ignored, w.Wanted = time.Hour, nil, nil // taken out of the configuration
	_, err := r.SyncSlots(t.Context(), w)
	r.must(err)
	if got, want := names(), "mine=test_decoding other=pgoutput survives=pgoutput!"; got != want {
		t.Errorf("l and old are no longer configured: %s, want %s", got, want)
	}
}

// TestSlotsDuringLongTransaction checks that a standby's slot is not delayed by the creation of a logical slot, which
// waits for all running transactions.
func TestSlotsDuringLongTransaction(t *testing.T) {
	a := newRig(t, "15", nil)
	a.must(a.Initdb(t.Context(), nil))
	a.start(postgres.RolePrimary, a.logicalSettings(), postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	conn, err := a.client.ConnectLocal(t.Context(), nil)
	a.must(err)
	defer pgsql.Close(conn)
	a.must(pgsql.Exec(t.Context(), conn, "BEGIN"))
	a.must(pgsql.Exec(t.Context(), conn, "CREATE TABLE public.t ()"))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, err := a.SyncSlots(ctx, postgres.DesiredSlots{LeaderKnown: true, Wanted: map[string]postgres.DesiredSlot{
			"cdc": {Database: "postgres", Plugin: "test_decoding", Used: true}, "standby": {Used: true}}})
		done <- err
	}()
	awaitSlots := func(want string) {
		require.Eventually(t, func() bool {
			return a.sql("SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots") == want
		}, time.Minute, 10*time.Millisecond, "want the slots %s", want)
	}
	awaitSlots("cdc standby") // cdc is listed while its creation waits.
	cancel()
	require.Error(t, <-done)
	awaitSlots("standby")
}

// TestSlotsAreBlockedAfterPromotion covers an agent that exits between the promotion and the second call of BlockSlots. The slot
// l has a copy, and the declared slot m has none.
func TestSlotsAreBlockedAfterPromotion(t *testing.T) {
	for _, major := range []string{"15", "18"} {
		t.Run(major, func(t *testing.T) {
			a, b := logicalPair(t, major)
			_, plan := desiredLogicalSlots(a, b)
			sync := func() {
				original, _ := a.slot()
				plan.Wanted["l"] = postgres.DesiredSlot{Database: original.Database, Plugin: original.Plugin, At: original.Confirmed}
				missing, err := b.SyncSlots(t.Context(), plan)
				b.must(err)
				if len(missing) > 0 {
					b.proc.Stop(syscall.SIGINT)
					b.must(b.CopySlots(t.Context(), plan, missing))
					b.start(postgres.RoleReplica, b.logicalSettings(), b.behind(a))
				}
			}
			consume(t, a, b, sync)
			a.sql("INSERT INTO public.t VALUES (4711)")
			b.waitRows(a)
			b.must(b.features.Logical.BlockSlots(t.Context(), []string{"withdrawn"}))
			plan.Wanted["n"] = postgres.DesiredSlot{Database: "postgres", Plugin: "test_decoding"}
			sync() // That promotion did not happen.
			b.must(b.features.Logical.BlockSlots(t.Context(), []string{"l", "m", "n"}))
			a.proc.Stop(syscall.SIGINT)
			b.must(b.Promote(t.Context(), "", 0))
			observed := b.Observe(t.Context()).Slots
			for _, name := range []string{"l", "m"} {
				if !slices.ContainsFunc(observed, func(s postgres.Slot) bool { return s.Name == name && s.IsPlaceholder() }) {
					t.Errorf("the leader would forget that it is blocking %s, because it observes %+v", name, observed)
				}
			}
			// The consumer of n bypasses the gate. Its new slot lacks commits, so it must not be held.
			consumer := b.session("", map[string]string{"dynamic_library_path": "$libdir"})
			defer pgsql.Close(consumer)
			b.must(pgsql.Exec(t.Context(), consumer, "SELECT pg_create_logical_replication_slot('n', 'test_decoding')"))

			slot := postgres.DesiredSlot{Database: "postgres", Plugin: "test_decoding", Used: true}
			expect := func(want string) {
				t.Helper()
				wanted := map[string]postgres.DesiredSlot{"l": slot, "m": slot, "n": slot}
				_, err := b.SyncSlots(t.Context(), postgres.DesiredSlots{LeaderKnown: true, Wanted: wanted})
				b.must(err)
				if got := b.sql("SELECT string_agg(slot_name || '=' || slot_type, ' ' ORDER BY slot_name) FROM pg_replication_slots"); got != want {
					t.Fatalf("the slots are %s, want %s", got, want)
				}
			}
			expect("l=physical m=physical n=physical pgregent_held_l=logical")
			expect("l=physical m=physical n=physical pgregent_held_l=logical")
			b.sql("SELECT pg_drop_replication_slot('n')")
			b.sql("SELECT pg_drop_replication_slot('l'), pg_copy_logical_replication_slot('pgregent_held_l', 'l'), pg_drop_replication_slot('m')")
			expect("l=logical m=logical n=logical")
			if got := b.sql("SELECT count(*) FROM pg_logical_slot_get_changes('l', NULL, NULL) WHERE data LIKE '%4711%'"); got != "1" {
				t.Errorf("the resumed consumer receives the unconsumed change %s times", got)
			}
		})
	}
}

// TestNoConsumerPrecedesBlocking promotes a standby that must block 100 slots, while superusers try without a pause to stream from
// them, to read them with SQL, and to create them again. The standby lacks the slot "missing", and knows nothing of "unknown".
func TestNoConsumerPrecedesBlocking(t *testing.T) {
	for _, major := range []string{"15", "17", "18"} {
		t.Run(major, func(t *testing.T) {
			b, names := standbyWithSlots(t, major, 100)
			names = append(names, "missing", "unknown")
			ctx, stop := context.WithCancel(t.Context())
			var consumers sync.WaitGroup
			defer consumers.Wait()
			defer stop()
			var attempts, successes atomic.Int64
			for _, command := range []string{"START_REPLICATION SLOT s99 LOGICAL 0/0", "START_REPLICATION SLOT s50 LOGICAL 0/0",
				"SELECT pg_logical_slot_peek_changes('s98', NULL, NULL)", "CREATE_REPLICATION_SLOT s60 LOGICAL test_decoding",
				"CREATE_REPLICATION_SLOT missing LOGICAL pgoutput", "CREATE_REPLICATION_SLOT unknown LOGICAL pgoutput"} {
				consumers.Go(func() {
					for ; ctx.Err() == nil; attempts.Add(1) {
						if b.servesConsumer(ctx, command) && successes.Add(1) <= 10 {
							t.Errorf("the primary has served %s", command)
						}
					}
				})
			}
			awaitAttempts := func() {
				goal := attempts.Load() + 50
				b.eventually("the consumers try", func() bool { return attempts.Load() > goal })
			}
			awaitAttempts()

			began := time.Now()
			b.must(b.features.Logical.BlockSlots(ctx, names))
			t.Logf("the promotion is delayed by %v", time.Since(began))
			b.must(b.Promote(ctx, "", 0))
			b.sql("CREATE TABLE public.writable AS SELECT 1")
			awaitAttempts()
			began = time.Now()
			b.must(b.features.Logical.BlockSlots(ctx, names))
			t.Logf("blocking takes %v", time.Since(began))
			awaitAttempts()

			require.Equal(t, "102 100", b.sql("SELECT count(*) FILTER (WHERE restart_lsn IS NULL) || ' ' || "+
				"count(*) FILTER (WHERE slot_name ~ 'held') FROM pg_replication_slots"), "placeholders and held slots")
			b.sql("SELECT pg_drop_replication_slot('s1'), pg_copy_logical_replication_slot('pgregent_held_s1', 's1')")
			require.True(t, b.servesConsumer(ctx, "START_REPLICATION SLOT s1 LOGICAL 0/0"))
		})
	}
}

// TestGateOutlastsRestart restarts a new primary before it has blocked its slots.
func TestGateOutlastsRestart(t *testing.T) {
	b, names := standbyWithSlots(t, "15", 1)
	b.must(b.features.Logical.BlockSlots(t.Context(), names))
	b.must(b.Promote(t.Context(), "", 0))
	settings := b.logicalSettings()
	restart := func() {
		b.proc.Stop(syscall.SIGINT)
		b.start(postgres.RolePrimary, settings, postgres.Upstream{})
	}
	restart()
	require.False(t, b.servesConsumer(t.Context(), "START_REPLICATION SLOT s1 LOGICAL 0/0"))
	settings.Parameters["shared_preload_libraries"] = "test_decoding"
	restart()
}

// standbyWithSlots returns a standby whose primary has stopped, and the names of its logical slots: s1, s2 and so on.
func standbyWithSlots(t *testing.T, major string, count int) (b *rig, names []string) {
	a, b := logicalPair(t, major)
	restart := func(r *rig, role postgres.Role, up postgres.Upstream) {
		settings := r.logicalSettings()
		settings.Parameters["max_replication_slots"] = "250"
		r.start(role, settings, up)
	}
	a.proc.Stop(syscall.SIGINT)
	restart(a, postgres.RolePrimary, postgres.Upstream{})
	_, plan := desiredLogicalSlots(a, b)
	failover := map[bool]string{true: ", failover => true"}[major >= "17"]
	a.sql("SELECT pg_drop_replication_slot('l')")
	a.sql(fmt.Sprintf("SELECT pg_create_logical_replication_slot('s' || i, 'test_decoding'%s) FROM generate_series(1, %d) i",
		failover, count))
	for i := range count {
		names = append(names, fmt.Sprint("s", i+1))
		plan.Wanted[names[i]] = plan.Wanted["l"]
	}
	a.sql("CREATE TABLE public.t AS SELECT 1 AS i")
	b.waitRows(a)
	b.proc.Stop(syscall.SIGINT)
	b.must(b.CopySlots(t.Context(), plan, names))
	restart(b, postgres.RoleReplica, b.behind(a))
	plan.Wanted["missing"] = postgres.DesiredSlot{Database: "postgres", Plugin: "pgoutput"}
	_, err := b.SyncSlots(t.Context(), plan)
	b.must(err)
	a.proc.Stop(syscall.SIGINT)
	return b, names
}

// servesConsumer reports whether the server is a primary, and begins to respond to a consumer's command with a result or a stream.
func (r *rig) servesConsumer(ctx context.Context, command string) bool {
	conn, err := pgconn.Connect(ctx, fmt.Sprintf("host=127.0.0.1 port=%d dbname=postgres user=%s password=%s replication=database "+
		"target_session_attrs=primary", r.port, r.cfg.Superuser.Username, r.cfg.Superuser.Password))
	if err != nil {
		return false
	}
	defer pgsql.Close(conn)
	conn.Frontend().SendQuery(&pgproto3.Query{String: command})
	for err = conn.Frontend().Flush(); err == nil; {
		var message pgproto3.BackendMessage
		switch message, err = conn.ReceiveMessage(ctx); message.(type) {
		case *pgproto3.CopyBothResponse, *pgproto3.CommandComplete:
			return true
		case *pgproto3.ErrorResponse:
			return false
		}
	}
	return false
}
