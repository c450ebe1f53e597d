package slots

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/format/slotname"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/wal"
)

// leaderSlot is a replication slot on the leader.
type leaderSlot struct {
	slotRow
	State []byte `json:"state"` // the file in pg_replslot
}

// slotReadiness determines which copied logical slots are safe to use after a promotion. Decoding needs the catalog rows from the
// copy's catalog_xmin on, and the leader knows nothing of the copy until hot_standby_feedback reports it.
//
// The leader's own slot retains those rows while it is not ahead of the copy. The physical slot retains them for good, once its
// catalog_xmin is not ahead of the copy's. Rows may have been removed before that, but only those that the leader's slot no longer
// needed then. Feedback never lowers the catalog_xmin of the physical slot, so the copy of an idle slot may not get that far.
type slotReadiness struct {
	ready               map[string]bool   // the physical slot protects the copy
	level               map[string]bool   // at the last check, the leader's own slot protected it
	requiredCatalogXmin map[string]uint32 // catalog_xmin of the leader's slot when the physical slot first covered the copy
	unreadyReason       string            // why the other slots are not ready
}

// hasUnreadySlots reports whether any slot still needs a readiness check.
func (c *slotReadiness) hasUnreadySlots(v *slotPlanner) bool { return len(c.unreadySlots(v)) > 0 }

func (c *slotReadiness) unreadySlots(v *slotPlanner) (names []string) {
	for name, slot := range v.existing {
		if v.inRecovery && v.Wanted[name].Logical() && slot.Type == "logical" && !slot.Synced && !slot.Temporary &&
			!c.ready[name] && v.Leader.Host != "" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// markReadySlots updates readiness from the leader's slots and returns the slots that became ready.
func (c *slotReadiness) markReadySlots(v *slotPlanner, names []string, leader map[string]*leaderSlot) (ready []string) {
	c.level = map[string]bool{}
	through := leader[v.LeaderSlot]
	if through == nil || through.CatalogXmin == 0 {
		c.unreadyReason = fmt.Sprintf("slot %s on the leader has no catalog_xmin: enable hot_standby_feedback on this member and on "+
			"every intermediate standby", v.LeaderSlot)
		return nil
	}
	c.unreadyReason = "the leader may have removed catalog rows that the slot needs before it received feedback for this copy; " +
		"this clears after further transactions"
	if c.requiredCatalogXmin == nil {
		c.requiredCatalogXmin, c.ready = map[string]uint32{}, map[string]bool{}
	}
	for _, name := range names {
		there, local := leader[name], v.existing[name].CatalogXmin
		if there == nil || there.CatalogXmin == 0 {
			continue
		}
		c.level[name] = !xidPrecedes(local, there.CatalogXmin)
		if _, ok := c.requiredCatalogXmin[name]; !ok && !xidPrecedes(local, through.CatalogXmin) {
			c.requiredCatalogXmin[name] = there.CatalogXmin
		}
		if need, ok := c.requiredCatalogXmin[name]; ok && !xidPrecedes(local, need) {
			c.ready[name] = true
			delete(c.requiredCatalogXmin, name)
			ready = append(ready, name)
		}
	}
	return ready
}

// xidPrecedes compares transaction IDs with wraparound, as PostgreSQL does.
func xidPrecedes(a, b uint32) bool { return int32(a-b) < 0 }

// UnreadyReason returns why a consumer of a logical slot could lose changes after a promotion, or "".
func (m *Manager) UnreadyReason(name string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch c := &m.readiness; {
	case c.ready[name], c.level[name]:
		return ""
	case c.unreadyReason != "":
		return c.unreadyReason
	}
	return "the slot has not been checked against the leader yet"
}

// refreshReadinessAndListCopyable queries the leader about missing slots and about copies that are not ready. It returns
// the slots for CopyFromLeader, omitting those that the leader lacks or that PostgreSQL may yet synchronize itself.
func (m *Manager) refreshReadinessAndListCopyable(ctx context.Context, v *slotPlanner, missing []string) ([]string, error) {
	m.mu.Lock()
	for name := range m.readiness.ready {
		if v.existing[name] == nil || slices.Contains(missing, name) {
			delete(m.readiness.ready, name)
		}
	}
	unready := m.readiness.unreadySlots(v)
	m.mu.Unlock()
	unwanted := slices.DeleteFunc(slices.Clone(missing), func(name string) bool { return v.Wanted[name].Logical() })
	missing = slices.DeleteFunc(missing, func(name string) bool { return !v.Wanted[name].Logical() })
	if v.Leader.Host == "" || len(missing)+len(unready) == 0 {
		return unwanted, nil
	}
	// Fetch the state files too, to verify that they are readable before the replica is restarted for them.
	leader, err := m.queryLeaderSlots(ctx, v.Leader, len(missing) > 0, slices.Concat(missing, unready, []string{v.LeaderSlot}))
	if err != nil {
		return unwanted, fmt.Errorf("query the replication slots of %s: %w", v.Leader.Name, err)
	}
	if v.usesNativeSync() && slices.ContainsFunc(missing, func(name string) bool { return canSynchronize(leader[name], v.existing[name]) }) {
		m.wakeSlotSyncWorker()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range m.readiness.markReadySlots(v, unready, leader) {
		m.log.InfoContext(ctx, "logical slot is ready for failover", "slot", name)
	}
	missing = slices.DeleteFunc(missing, func(name string) bool {
		there := leader[name]
		if there == nil || describeMismatch(v.Wanted[name], &there.slotRow) != "" || !m.hasWALSegment(there.RestartLSN) {
			return true
		}
		isSynchronized := v.usesNativeSync() && (there.Failover || v.Wanted[name].Undeclared)
		hasStalled := v.existing[name] != nil && v.existing[name].Temporary
		return isSynchronized && !hasStalled
	})
	return append(unwanted, missing...), nil
}

// canSynchronize reports whether slot synchronization would make progress with a slot that is missing or temporary here. Waking it
// in vain floods the server's log, because every attempt logs each slot that is ahead of the leader's.
func canSynchronize(there *leaderSlot, local *slotRow) bool {
	if there == nil || !there.Failover {
		return false
	}
	return local == nil || there.RestartLSN >= local.RestartLSN && !xidPrecedes(there.CatalogXmin, local.CatalogXmin)
}

// hasWALSegment reports whether pg_wal has the segment containing from. A replica that is newer than a slot lacks its WAL
// until the consumer advances.
func (m *Manager) hasWALSegment(from wal.LSN) bool {
	c, err := datadir.ReadControl(m.dir.Path)
	if err != nil {
		return false
	}
	set, _ := m.dir.ListWALSegments(c.SegmentSize) // empty on error
	for _, have := range set {
		if have[uint64(from)/c.SegmentSize] {
			return true
		}
	}
	return false
}

// queryLeaderSlots queries the leader's slots. Reading their state files requires a superuser or the rewind user.
func (m *Manager) queryLeaderSlots(ctx context.Context, from postgres.Source, files bool,
	names []string) (map[string]*leaderSlot, error) {
	conn, err := m.client.Connect(ctx, pgclient.Target{Host: from.Host, Port: from.Port, Account: pgclient.Rewind, Params: pgsql.StatementTimeoutFor(ctx)})
	if err != nil {
		return nil, err
	}
	defer pgsql.Close(conn)
	state := "NULL"
	if files {
		state = "encode(pg_catalog.pg_read_binary_file('pg_replslot/' || slot_name || '/state'), 'base64')"
	}
	list, err := json.Marshal(names)
	if err != nil {
		return nil, err
	}
	var rows []*leaderSlot
	err = pgsql.QueryJSON(ctx, conn, &rows, `SELECT json_agg(json_build_object('Name', slot_name, 'Type', slot_type, 'Database', database, 'Plugin', plugin, 'RestartLSN', restart_lsn,
		'catalog_xmin', catalog_xmin::text::bigint, 'failover', (to_jsonb(s)->>'failover')::bool, 'state', translate(`+state+`, E'\n', '')))
		FROM pg_catalog.pg_replication_slots s WHERE NOT pg_catalog.pg_is_in_recovery() AND NOT temporary
		AND slot_name IN (SELECT json_array_elements_text($1::json))`, string(list))
	if files && pgsql.SQLState(err) == "42501" {
		return nil, fmt.Errorf("%w: to allow copying logical slots, run GRANT EXECUTE ON FUNCTION "+
			"pg_read_binary_file(text) TO %s on the leader", err, pgsql.QuoteIdent(m.client.WorkingCredentials(pgclient.Rewind).Username))
	}
	if err != nil {
		return nil, err
	}
	out := map[string]*leaderSlot{}
	for _, row := range rows {
		out[row.Name] = row
	}
	return out, nil
}

// CopyFromLeader implements local.Server.CopySlots, which documents it.
func (m *Manager) CopyFromLeader(ctx context.Context, w postgres.DesiredSlots, names []string) (err error) {
	defer fsutil.WrapError(&err, "copy slots")
	if err := m.dir.CheckStopped(); err != nil {
		return err
	}
	var errs []error
	for _, name := range names {
		if !w.Wanted[name].Logical() && w.StandbyCluster && slotname.Valid(name) {
			errs = append(errs, os.RemoveAll(m.dir.Join("pg_replslot", name)))
			m.log.InfoContext(ctx, "dropped replication slot", "slot", name, "type", "logical", "reason",
				"a standby cluster does not use the slot, and it would retain WAL")
		}
	}
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !w.Wanted[name].Logical() })
	if len(names) == 0 {
		return errors.Join(errs...)
	}
	leader, err := m.queryLeaderSlots(ctx, w.Leader, true, names)
	if err != nil {
		return errors.Join(append(errs, fmt.Errorf("query the replication slots of %s: %w", w.Leader.Name, err))...)
	}
	for _, name := range slices.Sorted(maps.Keys(leader)) {
		slot := leader[name]
		if !slotname.Valid(name) || describeMismatch(w.Wanted[name], &slot.slotRow) != "" || !m.hasWALSegment(slot.RestartLSN) {
			continue
		}
		state, err := StateForReplica(slot.State, w.Direct)
		if err == nil {
			err = m.installSlotState(name, state)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("slot %s: %w", name, err))
			continue
		}
		m.mu.Lock()
		delete(m.readiness.ready, name)
		delete(m.readiness.level, name)
		delete(m.readiness.requiredCatalogXmin, name)
		m.mu.Unlock()
		m.log.InfoContext(ctx, "copied logical slot", "slot", name, "source", w.Leader.Name)
	}
	return errors.Join(errs...)
}

// installSlotState installs a slot as PostgreSQL does, through a .tmp directory that the server removes at start if it
// is left.
func (m *Manager) installSlotState(name string, state []byte) error {
	all := m.dir.Join("pg_replslot")
	info, err := os.Stat(m.dir.Path)
	if err != nil {
		return err
	}
	final, temp := filepath.Join(all, name), filepath.Join(all, name+".tmp")
	if err := os.RemoveAll(temp); err != nil {
		return err
	}
	if err := os.Mkdir(temp, info.Mode().Perm()); err != nil {
		return err
	}
	if _, err := atomicfile.WriteIfChanged(filepath.Join(temp, "state"), state, m.dir.FileMode()); err != nil {
		return err
	}
	if err := os.RemoveAll(final); err != nil {
		return err
	}
	if err := os.Rename(temp, final); err != nil {
		return err
	}
	return atomicfile.Sync(all)
}

// enableFailover enables failover for an existing slot on PostgreSQL 17 and later. Only the replication protocol can do that, and
// only while nobody uses the slot. A consumer that streams never pauses by itself, so it is disconnected once, as by a restart of
// the server. A consumer that polls with SQL is left to finish its statement.
func (m *Manager) enableFailover(ctx context.Context, session *pgconn.PgConn, slot *slotRow) error {
	host, port := m.client.SuperuserAddress() // pg_hba.conf treats a logical replication connection like a session.
	params := pgsql.StatementTimeoutFor(ctx)
	params["replication"] = "database"
	conn, err := m.client.Connect(ctx, pgclient.Target{Host: host, Port: port, Account: pgclient.Superuser, Params: params,
		Database: slot.Database})
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	isFree, err := pgsql.QueryText(ctx, session, `SELECT CASE WHEN active_pid IN (SELECT pid FROM pg_stat_replication)
		THEN pg_terminate_backend(active_pid) ELSE NOT active END FROM pg_replication_slots WHERE slot_name = $1`, slot.Name)
	if err != nil || isFree != "t" {
		return err
	}
	if err := pgsql.Exec(ctx, conn, "ALTER_REPLICATION_SLOT "+pgsql.QuoteIdent(slot.Name)+" (FAILOVER)"); err != nil {
		return err
	}
	m.log.InfoContext(ctx, "enabled failover for logical slot", "slot", slot.Name, "consumer_disconnected", slot.Active)
	return nil
}

// wakeSlotSyncWorker makes PostgreSQL synchronize the slots now. After a quiet period, its worker sleeps for 30 s at a time. SIGUSR1
// only sets a process's latch.
func (m *Manager) wakeSlotSyncWorker() {
	postmaster, err := m.dir.PostmasterPID()
	if err != nil {
		return
	}
	for _, child := range pgproc.Children(postmaster) {
		if child.HasProcessType("slotsync worker") {
			_ = osproc.Kill(child.PID, osproc.SIGUSR1) // It may have exited.
		}
	}
}
