// Package slots creates, advances and drops replication slots, and copies logical slots from the leader to a replica.
package slots

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/format/slotname"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Config holds the options of a Manager. Unless noted, local.Config documents them.
type Config struct {
	UseUnixSocketRepl bool
	Now               func() time.Duration
}

// Manager manages the replication slots of the local server. Calls of Sync, AdvancePhysical, BlockSlots and CopyFromLeader
// must be serialized; UnreadyReason, IsDesiredLogicalSlot, NativelySyncedSlots and ShowPendingBlocks may run concurrently with them.
type Manager struct {
	cfg      Config
	dir      *datadir.Dir
	programs *programs.Runner
	client   *pgclient.Client
	log      *slog.Logger

	idleSlots map[string]slotIdleState // slots that were inactive at the last Sync or AdvancePhysical
	logical   databaseSession          // for the logical slots, during Sync and BlockSlots

	toBlock atomic.Pointer[map[string]bool] // the contents of slotsToBlockFile, or nil before it is read

	mu        sync.Mutex // guards readiness, wanted and direct
	readiness slotReadiness
	wanted    map[string]postgres.DesiredSlot // as of the last Sync or AdvancePhysical
	direct    bool                            // DesiredSlots.Direct of the same call
}

// New returns a Manager. It does no I/O.
func New(cfg Config, dir *datadir.Dir, runner *programs.Runner, client *pgclient.Client, log *slog.Logger) *Manager {
	return &Manager{
		cfg:      cfg,
		dir:      dir,
		programs: runner,
		client:   client,
		log:      log,
	}
}

// These files in StateDir hold slotPlanner.owned and slotPlanner.local.
const (
	ownedSlotsFile = "slots.json"
	localSlotsFile = "local-slots.json"
)

// slotIdleState records since when a slot has been inactive at the same position. The position matters because a consumer
// may poll the slot with SQL.
type slotIdleState struct {
	idleSince                time.Duration
	restartLSN, confirmedLSN wal.LSN
}

// Sync reconciles the slots over a new connection. It returns the slots that CopyFromLeader must handle.
func (m *Manager) Sync(ctx context.Context, w postgres.DesiredSlots) (missing []string, err error) {
	conn, err := m.client.ConnectLocal(ctx, pgclient.WithoutStatementLog(pgsql.StatementTimeoutFor(ctx)))
	if err != nil {
		return nil, err
	}
	defer pgsql.Close(conn)
	errs := []error{m.blockPendingSlots(ctx, conn, w.Leader.Host != "")}
	v, err := m.loadSlotPlanner(ctx, conn, w)
	if err != nil {
		return nil, err
	}
	steps, before, localBefore := v.plan(), maps.Clone(v.owned), v.local
	v.updateOwnership()
	errs = append(errs, m.saveSlotNames(localSlotsFile, localBefore, v.local))
	for _, step := range steps {
		if step.action == slotCreate && !v.Wanted[step.name].Undeclared {
			v.owned[step.name] = true
		}
	}
	if err := m.saveSlotNames(ownedSlotsFile, before, v.owned); err != nil { // record them first, so that a crash cannot orphan a slot
		return nil, err
	}
	before = maps.Clone(v.owned)
	defer m.closeSession()
	for _, step := range steps {
		err := cmp.Or(step.err, m.applySlotStep(ctx, conn, v, step))
		switch {
		case isWALRemovedError(err) && step.action == slotAdvance && v.Wanted[step.name].Logical():
			m.log.WarnContext(ctx, "cannot advance logical slot; copying it from the leader again", "slot", step.name, "error",
				err)
			missing = append(missing, step.name)
		case err != nil:
			errs = append(errs, fmt.Errorf("reconcile slot %s: %w", step.name, err))
		case step.action == slotDrop:
			delete(v.existing, step.name)
		case step.action == slotCopy:
			missing = append(missing, step.name)
		}
	}
	errs = append(errs, m.saveSlotNames(ownedSlotsFile, before, v.owned))
	if v.awaitsNativeSync() {
		m.wakeSlotSyncWorker()
	}
	missing, err = m.refreshReadinessAndListCopyable(ctx, v, missing)
	return missing, errors.Join(append(errs, err)...)
}

// isWALRemovedError reports whether err indicates that a slot's WAL has been removed.
func isWALRemovedError(err error) bool {
	var pgErr *pgconn.PgError
	return errors.As(err, &pgErr) && (pgErr.Code == "58P01" || pgErr.Code == "55000")
}

// AdvancePhysical advances physical slots over conn. It returns false if it fails, or if the slots need Sync.
func (m *Manager) AdvancePhysical(ctx context.Context, conn *pgconn.PgConn, w postgres.DesiredSlots) (done bool) {
	v, err := m.loadSlotPlanner(ctx, conn, w)
	if err != nil || m.readiness.hasUnreadySlots(v) || v.updateOwnership() || v.awaitsNativeSync() {
		return false
	}
	if fsutil.Exists(filepath.Join(m.dir.StateDir, slotsToBlockFile)) {
		return false
	}
	steps := v.plan()
	if slices.ContainsFunc(steps, func(step slotStep) bool {
		return step.err != nil || step.action != slotAdvance || v.Wanted[step.name].Logical()
	}) {
		return false
	}
	for _, step := range steps {
		if m.applySlotStep(ctx, conn, v, step) != nil {
			return false
		}
	}
	return true
}

// IsDesiredLogicalSlot reports whether the named logical slot was among the desired slots of the last Sync or
// AdvancePhysical.
func (m *Manager) IsDesiredLogicalSlot(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.wanted[name].Logical()
}

// NativelySyncedSlots returns the desired slots that PostgreSQL 17 and later can synchronize to this server: the logical
// ones, if it is a replica that streams directly from the leader.
func (m *Manager) NativelySyncedSlots() (names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, slot := range m.wanted {
		if m.direct && slot.Logical() && slotname.Valid(name) {
			names = append(names, name)
		}
	}
	return names
}

// loadSlotPlanner queries the existing slots.
func (m *Manager) loadSlotPlanner(ctx context.Context, conn *pgconn.PgConn, w postgres.DesiredSlots) (*slotPlanner, error) {
	m.mu.Lock()
	m.wanted = maps.Clone(w.Wanted)
	m.direct = w.Direct
	m.mu.Unlock()
	var answer struct {
		Recovery bool       `json:"recovery"`
		Slots    []*slotRow `json:"slots"`
	}
	err := pgsql.QueryJSON(ctx, conn, &answer, `SELECT json_build_object('recovery', pg_is_in_recovery(), 'slots', (SELECT json_agg(json_build_object(
		'Name', slot_name, 'Type', slot_type, 'Active', active, 'RestartLSN', restart_lsn, 'HasXmin', xmin IS NOT NULL,
		'WALStatus', `+WALStatusSQL+`,
		'Database', database, 'Plugin', plugin, 'Confirmed', confirmed_flush_lsn, 'temporary', temporary, 'catalog_xmin', catalog_xmin::text::bigint,
		'failover', (to_jsonb(s)->>'failover')::bool, 'synced', (to_jsonb(s)->>'synced')::bool)) FROM pg_replication_slots s))`)
	if err != nil {
		return nil, m.client.ClassifyError(err)
	}
	v := &slotPlanner{DesiredSlots: w, existing: map[string]*slotRow{}, inRecovery: answer.Recovery, major: m.programs.Major()}
	now, unused := m.cfg.Now(), map[string]slotIdleState{}
	for _, slot := range answer.Slots {
		v.existing[slot.Name] = slot
		if !slot.Active {
			rest := slotIdleState{idleSince: now, restartLSN: slot.RestartLSN, confirmedLSN: slot.Confirmed}
			if last, ok := m.idleSlots[slot.Name]; ok && last.restartLSN == rest.restartLSN && last.confirmedLSN == rest.confirmedLSN {
				rest.idleSince = last.idleSince
			}
			unused[slot.Name] = rest
		}
	}
	m.idleSlots = unused
	v.unusedFor = func(name string) time.Duration { return now - unused[name].idleSince }
	if v.local, err = m.loadSlotNames(localSlotsFile); err != nil {
		return nil, err
	}
	v.owned, err = m.loadSlotNames(ownedSlotsFile)
	return v, err
}

// applySlotStep executes one step and logs dropped slots.
func (m *Manager) applySlotStep(ctx context.Context, conn *pgconn.PgConn, v *slotPlanner, step slotStep) (err error) {
	desired, isDesired := v.Wanted[step.name]
	switch step.action {
	case slotKeep, slotCopy:
		return nil
	case slotReleaseXmin:
		err := m.releaseXmin(ctx, step.name)
		if desired.Used || !isDesired {
			return err
		}
		if err == nil { // The agent calls Sync again only when the desired position changes.
			_, err = pgsql.QueryText(ctx, conn, advanceSQL, step.name, desired.At.String(), v.existing[step.name].RestartLSN.String())
			return err
		}
		// pg_hba.conf may refuse local replication connections. No standby streams from this slot, so it can do without its WAL.
		step.action = slotRecreate
		fallthrough
	case slotDrop, slotRecreate:
		drop := dropSlotIfInactive
		if step.action == slotRecreate && v.existing[step.name].isInvalidatedPhysical() {
			drop = terminateSenderAndDropSlot
		}
		gone, err := drop(ctx, conn, step.name)
		if err != nil || !gone {
			return err // it became active again
		}
		m.log.InfoContext(ctx, "dropped replication slot", "slot", step.name, "type", v.existing[step.name].Type, "reason", step.reason)
		if step.action == slotDrop || desired.Logical() && v.inRecovery { // a logical slot is copied next
			delete(v.owned, step.name)
			return nil
		}
	case slotCreate, slotAdvance, slotFailover:
	}
	switch {
	case step.action == slotFailover:
		return m.enableFailover(ctx, conn, v.existing[step.name])
	case desired.Logical():
		return m.applyLogicalStep(ctx, v, step)
	case step.action == slotAdvance:
		_, err = pgsql.QueryText(ctx, conn, advanceSQL, step.name, desired.At.String(), v.existing[step.name].RestartLSN.String())
		return err
	}
	from, err := pgsql.QueryText(ctx, conn, "SELECT lsn FROM pg_create_physical_replication_slot($1, true)", step.name)
	if err == nil && !desired.Used && desired.At != 0 { // a new slot starts at the last checkpoint
		_, err = pgsql.QueryText(ctx, conn, advanceSQL, step.name, desired.At.String(), from)
	}
	return err
}

// advanceSQL advances slot $1 to $2, capped at the server's WAL position, if the result is beyond $3.
const advanceSQL = `SELECT end_lsn FROM (SELECT LEAST($2::pg_lsn,
	CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END) AS l OFFSET 0) t,
	pg_replication_slot_advance($1, l) WHERE l > $3::pg_lsn`

// databaseSession is a session in a database. conn is nil if the login has failed.
type databaseSession struct {
	database string
	conn     *pgconn.PgConn
}

// sessionIn returns a session that lasts until another database is needed or closeSession. A login costs more than advancing a slot.
func (m *Manager) sessionIn(ctx context.Context, database string) (_ *pgconn.PgConn, err error) {
	if s := &m.logical; s.conn == nil || s.conn.IsClosed() || s.database != database {
		pgsql.Close(s.conn)
		s.database = database
		s.conn, err = m.client.ConnectLocalWithoutFallback(ctx, database, pgclient.WithoutStatementLog(pgsql.StatementTimeoutFor(ctx)))
	}
	return m.logical.conn, err
}

func (m *Manager) closeSession() {
	pgsql.Close(m.logical.conn)
	m.logical = databaseSession{}
}

// applyLogicalStep creates or advances a logical slot, which requires a connection to its database.
func (m *Manager) applyLogicalStep(ctx context.Context, v *slotPlanner, step slotStep) error {
	desired := v.Wanted[step.name]
	conn, err := m.sessionIn(ctx, desired.Database)
	if pgsql.IsMissingDatabase(err) && step.action != slotAdvance {
		return missingDatabaseError{error: err, slot: step.name}
	}
	if err != nil {
		return err
	}
	if step.action == slotAdvance {
		at := v.existing[step.name].Confirmed
		for _, next := range splitAdvanceIntoSteps(at, desired.At) {
			if _, err := pgsql.QueryText(ctx, conn, advanceSQL, step.name, next.String(), at.String()); err != nil {
				return err
			}
			at = next
		}
		return nil
	}
	failover := ""
	if v.major >= 17 {
		failover = ", failover => true"
	}
	_, err = pgsql.QueryText(ctx, conn, "SELECT pg_create_logical_replication_slot($1, $2"+failover+")", step.name,
		desired.Plugin)
	if err == nil {
		m.log.InfoContext(ctx, "created permanent logical slot", "slot", step.name, "database", desired.Database,
			"remedy", "if it was dropped on purpose, run "+slotname.RemovalCommand(step.name))
	}
	return err
}

// missingDatabaseError reports that a logical slot cannot be created because its database does not exist. DROP DATABASE
// drops the slots, but leaves them in the configuration.
type missingDatabaseError struct {
	error
	slot string
}

func (e missingDatabaseError) Unwrap() error { return e.error }

// Remedy returns the advice that the agent reports with the error.
func (e missingDatabaseError) Remedy() string {
	return "create the database, or remove the slot with " + slotname.RemovalCommand(e.slot)
}

// splitAdvanceIntoSteps splits the advance of a logical slot into steps. PostgreSQL reads all WAL in between, and a
// single step that always exceeds the timeout would never make progress.
func splitAdvanceIntoSteps(from, to wal.LSN) (all []wal.LSN) {
	const stride = 1 << 30
	for ; to-from > stride; from += stride {
		all = append(all, from+stride)
	}
	return append(all, to)
}

// dropSlotIfInactive drops a slot unless it is active. gone reports whether the slot no longer exists.
func dropSlotIfInactive(ctx context.Context, conn *pgconn.PgConn, name string) (gone bool, err error) {
	if _, err := pgsql.QueryText(ctx, conn, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1 AND NOT active", name); err != nil {
		return false, err
	}
	left, err := pgsql.QueryText(ctx, conn, "SELECT 1 FROM pg_replication_slots WHERE slot_name = $1", name)
	return err == nil && left == "", err
}

// loadSlotNames reads a list of slots from a file in StateDir. A missing file is an empty list.
func (m *Manager) loadSlotNames(file string) (map[string]bool, error) {
	made := map[string]bool{}
	data, err := os.ReadFile(filepath.Join(m.dir.StateDir, file))
	if errors.Is(err, os.ErrNotExist) {
		return made, nil
	}
	if err != nil {
		return nil, err
	}
	var names []string
	if err := json.Unmarshal(data, &names); err != nil {
		m.log.Warn("ignoring corrupt list of managed replication slots", "file",
			filepath.Join(m.dir.StateDir, file), "error", err)
	}
	for _, name := range names {
		made[name] = true
	}
	return made, nil
}

func (m *Manager) saveSlotNames(file string, before, made map[string]bool) error {
	if maps.Equal(before, made) {
		return nil
	}
	if len(made) == 0 {
		return m.dir.RemoveMarker(file)
	}
	data, err := json.Marshal(slices.Sorted(maps.Keys(made)))
	if err != nil {
		return err
	}
	return m.dir.WriteStateFile(file, append(data, '\n'))
}
