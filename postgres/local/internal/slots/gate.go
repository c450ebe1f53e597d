package slots

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// The decoding gate keeps consumers away from slots that are yet to be blocked. Only a primary can block a slot, and it takes
// seconds for a hundred. pg_hba.conf cannot keep consumers out meanwhile: it does not tell them from applications, whose writes
// must not wait, nor from the agent if they are superusers.
//
// Safety: PostgreSQL loads the output plugin whenever a session begins to read from a logical slot or creates one, before it sends
// a change or accepts a position. It searches dynamic_library_path each time, even for a library that is loaded. The gate puts a
// directory first on that path, with an empty file in the place of each plugin, so that all those commands fail at once. It closes
// durably before the promotion, and opens when the last slot has its placeholder. A consumer that has passed it earlier is
// terminated, and has read only WAL that survives the promotion. Other slots with the same plugin are unavailable for as long.
//
// A superuser can bypass the gate, by overriding dynamic_library_path or by naming a plugin with its directory.

// gateReloadTimeout limits how long a promotion waits for a gate that has no effect.
const gateReloadTimeout = time.Second

// withoutGateSQL is the session's dynamic_library_path without the directory $1.
const withoutGateSQL = "replace(current_setting('dynamic_library_path'), $1 || ':', '')"

// closeGate closes the gate of a standby for the named slots.
func (m *Manager) closeGate(ctx context.Context, conn *pgconn.PgConn, names []string) error {
	var local map[string]string
	if err := pgsql.QueryJSON(ctx, conn, &local, "SELECT json_object_agg(slot_name, plugin) FROM pg_replication_slots"); err != nil {
		return err
	}
	m.mu.Lock()
	wanted := m.wanted
	m.mu.Unlock()
	plugins := map[string]bool{}
	for _, name := range names {
		switch {
		case local[name] != "":
			plugins[local[name]] = true
		case wanted[name].Logical():
			plugins[wanted[name].Plugin] = true
		default: // The slot is missing, and its plugin is unknown. A standby can create a placeholder, though.
			if _, err := pgsql.QueryText(ctx, conn, createPlaceholderSQL, name); err != nil {
				return err
			}
		}
	}
	if len(plugins) == 0 {
		return nil
	}
	isEffective, err := m.shadowPlugins(ctx, conn, plugins)
	if err != nil {
		return err
	}
	if !isEffective { // The cause would last, so a refusal would leave the cluster without a primary.
		m.log.WarnContext(ctx, "cannot keep consumers from logical slots until they are blocked",
			"remedy", "do not set dynamic_library_path with ALTER SYSTEM or ALTER ROLE, and use no colon in the data directory's path")
	}
	return pgsql.Exec(ctx, conn, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'walsender' AND datid <> 0")
}

// shadowPlugins writes the files of the gate, and reports whether the server has applied them. The postmaster signals all
// sessions before it handles the request for a promotion, and each of them reloads before its next command.
func (m *Manager) shadowPlugins(ctx context.Context, conn *pgconn.PgConn, plugins map[string]bool) (isEffective bool, err error) {
	dir := m.dir.Join(datadir.DecodingGateDir)
	path, err := pgsql.QueryText(ctx, conn, "SELECT "+withoutGateSQL, dir)
	if err != nil || strings.Contains(dir, ":") {
		return false, err
	}
	path = dir + ":" + path
	err = os.MkdirAll(dir, 0o700)
	for plugin := range plugins {
		if !strings.Contains(plugin, "/") {
			err = errors.Join(err, os.WriteFile(m.dir.Join(datadir.DecodingGateDir, plugin), nil, m.dir.FileMode()))
		}
	}
	if err := errors.Join(err, atomicfile.Sync(dir)); err != nil {
		return false, err
	}
	if err := m.applyGateFile(ctx, conn, pgconf.FormatAutoConf(map[string]string{"dynamic_library_path": path})); err != nil {
		return false, err
	}
	for began := time.Now(); time.Since(began) < gateReloadTimeout; time.Sleep(releasePollInterval) {
		if current, err := pgsql.QueryText(ctx, conn, "SHOW dynamic_library_path"); err != nil || current == path {
			return err == nil, err
		}
	}
	return false, nil
}

// openGate opens the gate, if it is closed. A clone may have only its configuration file.
func (m *Manager) openGate(ctx context.Context, conn *pgconn.PgConn) error {
	if err := os.RemoveAll(m.dir.Join(datadir.DecodingGateDir)); err != nil {
		return err
	}
	if content, _ := os.ReadFile(m.dir.Join(datadir.DecodingGateFile)); len(content) == 0 {
		return nil
	}
	return m.applyGateFile(ctx, conn, "")
}

func (m *Manager) applyGateFile(ctx context.Context, conn *pgconn.PgConn, content string) error {
	if err := atomicfile.Write(m.dir.Join(datadir.DecodingGateFile), []byte(content), m.dir.FileMode()); err != nil {
		return err
	}
	return pgsql.Exec(ctx, conn, "SELECT pg_reload_conf()")
}

// OpenGateForPreloadedPlugins must precede a start, which fails unless the server can load its shared_preload_libraries.
func (m *Manager) OpenGateForPreloadedPlugins() (err error) {
	const parameter = "shared_preload_libraries"
	plugins, _ := os.ReadDir(m.dir.Join(datadir.DecodingGateDir)) // It is normally missing.
	for _, plugin := range plugins {
		preloaded := pgconf.ReadWithIncludes(m.dir.ConfigFile())[parameter] + "," + pgconf.ReadAutoConf(m.dir.Path)[parameter]
		if strings.Contains(preloaded, plugin.Name()) {
			err = errors.Join(err, os.Remove(m.dir.Join(datadir.DecodingGateDir, plugin.Name())))
		}
	}
	return err
}
