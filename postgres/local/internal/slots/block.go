package slots

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/format/slotname"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// slotsToBlockFile is the file in StateDir that lists the slots to block once the server is a primary. A standby cannot block
// them: it can copy no logical slot, and drop no synchronized one. The file covers an agent that exits during the promotion.
const slotsToBlockFile = "block-slots.json"

// BlockSlots implements feature.LogicalReplication.
func (m *Manager) BlockSlots(ctx context.Context, names []string) error {
	before, err := m.loadSlotNames(slotsToBlockFile)
	if err != nil {
		return err
	}
	pending := maps.Clone(before)
	for _, name := range names {
		pending[name] = true
	}
	if err := m.saveSlotsToBlock(before, pending); err != nil {
		return err
	}
	conn, err := m.client.ConnectLocal(ctx, pgsql.StatementTimeoutFor(ctx))
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	if !m.dir.IsRunningAsPrimary() {
		return m.closeGate(ctx, conn, names)
	}
	return m.blockPendingSlots(ctx, conn, false)
}

// blockPendingSlots blocks the slots in slotsToBlockFile if the server is a primary, and opens the gate when none is left. A standby
// that follows a leader forgets them, because its promotion has not happened.
//
// After an error, all slots stay in the file. An operator who tries to unblock one before the gate opens only drops its placeholder.
func (m *Manager) blockPendingSlots(ctx context.Context, conn *pgconn.PgConn, followsLeader bool) error {
	before, err := m.loadSlotNames(slotsToBlockFile)
	if err != nil {
		return err
	}
	if len(before) == 0 {
		return m.openGate(ctx, conn)
	}
	inRecovery, err := pgsql.QueryText(ctx, conn, "SELECT pg_is_in_recovery()")
	if err != nil || inRecovery == "t" && !followsLeader {
		return err
	}
	if inRecovery != "t" {
		defer m.closeSession()
		for _, name := range slices.Sorted(maps.Keys(before)) {
			err := m.blockSlot(ctx, conn, name)
			for isTakenByConsumer(err) {
				err = m.blockSlot(ctx, conn, name)
			}
			if err != nil {
				return fmt.Errorf("block slot %s: %w", name, err)
			}
		}
	}
	if err := m.saveSlotsToBlock(before, nil); err != nil {
		return err
	}
	return m.openGate(ctx, conn)
}

// isTakenByConsumer reports whether err says that a slot is in use, or that its name is. A consumer holds either for a moment
// before the gate stops it.
func isTakenByConsumer(err error) bool {
	const objectInUse, duplicateObject = "55006", "42710"
	return pgsql.SQLState(err) == objectInUse || pgsql.SQLState(err) == duplicateObject
}

func (m *Manager) saveSlotsToBlock(before, pending map[string]bool) error {
	err := m.saveSlotNames(slotsToBlockFile, before, pending)
	if err == nil {
		m.toBlock.Store(&pending)
	}
	return err
}

// ShowPendingBlocks calls observe, and shows each slot that a primary has yet to block as a placeholder. Blocking many slots takes
// seconds. The leader would otherwise take a slot that is missing meanwhile for one that an operator has dropped, and forget it.
func (m *Manager) ShowPendingBlocks(observe func() postgres.Status) postgres.Status {
	if m.toBlock.Load() == nil { // Only the first observation reads the file, so a stalled state directory delays no other.
		saved, _ := m.loadSlotNames(slotsToBlockFile) // Sync reports the error.
		m.toBlock.CompareAndSwap(nil, &saved)
	}
	before := *m.toBlock.Load()
	st := observe()
	if !st.Responding || st.Role != postgres.RolePrimary {
		return st
	}
	for _, pending := range []map[string]bool{before, *m.toBlock.Load()} { // The blocking may have ended or begun in between.
		for _, name := range slices.Sorted(maps.Keys(pending)) {
			st.Slots = slices.DeleteFunc(st.Slots, func(s postgres.Slot) bool { return s.Name == name })
			st.Slots = append(st.Slots, postgres.Slot{Name: name, Type: "physical"})
		}
	}
	return st
}

// blockSlot replaces a logical slot with a placeholder. It can be repeated after an interruption.
func (m *Manager) blockSlot(ctx context.Context, conn *pgconn.PgConn, name string) error {
	database, err := pgsql.QueryText(ctx, conn, "SELECT database FROM pg_replication_slots WHERE slot_name = $1", name)
	if err != nil {
		return err
	}
	if database != "" {
		// The copy needs room, and a valid slot. Without it, the consumer must start over, which is better than a gap.
		if err := m.holdSlot(ctx, database, name); err != nil {
			m.log.InfoContext(ctx, "cannot keep the position of a blocked logical slot", "slot", name, "error", err)
		}
		if _, err := terminateSenderAndDropSlot(ctx, conn, name); err != nil {
			return err
		}
	}
	_, err = pgsql.QueryText(ctx, conn, createPlaceholderSQL, name)
	return err
}

// createPlaceholderSQL creates the placeholder $1 if there is room. Otherwise nobody can create the logical slot either. A logical
// slot without a position takes no room, because it is being created, and the gate may be about to fail that.
const createPlaceholderSQL = `SELECT pg_create_physical_replication_slot($1)
	WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND slot_type = 'physical')
	AND (SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'physical' OR confirmed_flush_lsn IS NOT NULL)
		< current_setting('max_replication_slots')::int`

// holdSlot copies a logical slot to slotname.Held, unless that slot exists.
//
// It does not copy a slot that begins after the promotion. A consumer has created that one because its own was missing, and would skip
// the commits in between if an operator unblocked it with the copy.
func (m *Manager) holdSlot(ctx context.Context, database, name string) error {
	conn, err := m.sessionIn(ctx, database)
	if err != nil {
		return err
	}
	const passGateSQL = "SELECT set_config('dynamic_library_path', " + withoutGateSQL + ", false)" // The copy loads the plugin too.
	if _, err := pgsql.QueryText(ctx, conn, passGateSQL, m.dir.Join(datadir.DecodingGateDir)); err != nil {
		return err
	}
	_, err = pgsql.QueryText(ctx, conn, `SELECT pg_copy_logical_replication_slot(slot_name, $2::name) FROM pg_replication_slots
		WHERE slot_name = $1 AND confirmed_flush_lsn IS NOT NULL AND (restart_lsn > pg_last_wal_replay_lsn()) IS NOT TRUE
		AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $2::name)`, name, slotname.Held(name))
	return err
}

// isBlockedSlotHeldIn reports whether the named slot keeps the position of a slot that is still blocked.
func (v *slotPlanner) isBlockedSlotHeldIn(held string) bool {
	for name, slot := range v.existing {
		if slot.IsPlaceholder() && slotname.Held(name) == held {
			return true
		}
	}
	return false
}
