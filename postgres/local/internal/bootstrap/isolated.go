package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
	"github.com/pgregent/pgregent/postgres/local/internal/serverlog"
)

// recoverInIsolatedServer runs PostgreSQL until the backup in the data directory is recovered, then performs a fast
// shutdown. The server is isolated: it listens only on a socket in the data directory, rejects all logins, and leaves
// archiving to the regular server.
//
// If recovery is non-nil, even if empty, WAL is restored from an archive and a new timeline begins. If it is nil, only
// the WAL in the backup is replayed.
func (b *Bootstrapper) recoverInIsolatedServer(ctx context.Context, c datadir.Control,
	recovery map[string]string) error {
	parameters := map[string]string{
		"listen_addresses": "", "unix_socket_directories": b.dir.Path, "port": strconv.Itoa(b.cfg.Port), "ssl": "off",
		"hot_standby": "off", "archive_mode": "on", "archive_command": "", "wal_level": "replica", "autovacuum": "off",
		"logging_collector": "off", "log_destination": "stderr", "restart_after_crash": "off", "jit": "off",
		"max_logical_replication_workers": "0", "lc_messages": "C", "timezone": "GMT",
	}
	if len(b.dir.Path) > 80 { // socket paths are limited in length
		parameters["unix_socket_directories"] = "."
	}
	if err := errors.Join(atomicfile.Remove(b.dir.Join("standby.signal")), atomicfile.Remove(b.dir.Join("recovery.signal"))); err != nil {
		return err
	}
	if recovery != nil {
		maps.Copy(parameters, bootstrapRecoveryParameters(recovery))
		if _, err := atomicfile.WriteIfChanged(b.dir.Join("recovery.signal"), nil, b.dir.FileMode()); err != nil {
			return err
		}
	}
	args, remove, err := b.prepareIsolatedServerArgs(c, parameters)
	if err != nil {
		return err
	}
	defer remove()
	env, err := pgproc.ClearStaleLocks(b.dir.Path)
	if err != nil {
		return err
	}
	polling, stopPolling := context.WithCancel(ctx)
	defer stopPolling()
	go b.stopAfterRecovery(polling)
	out, err := b.programs.Run(ctx, programs.Invocation{Program: "postgres", Args: append([]string{"-D", b.dir.Path}, args...),
		Dir: b.dir.Path, Env: env, IsUserProgram: true, IsPostmaster: true,
		StallTimeout: b.programs.RemoteStallTimeout})
	if ctx.Err() != nil {
		return fmt.Errorf("recover the backup: %w", err)
	}
	if cause := backrest.FindArchiveError(out.Stderr); cause != "" {
		return fmt.Errorf("cannot read the WAL archive: %s; repair the repository, or select a working one with repo", cause)
	}
	now, readErr := datadir.ReadControl(b.dir.Path)
	if err != nil || readErr != nil || now.State != postgres.ControlShutDown {
		return fmt.Errorf("recovery of the backup failed: %s", serverlog.StartupError(out.Stderr))
	}
	return nil
}

// bootstrapRecoveryParameters returns the parameters for a recovery that creates a new cluster. It has no upstream and does not clean
// up the archive, which the original cluster may still use.
func bootstrapRecoveryParameters(recovery map[string]string) map[string]string {
	out, without := maps.Clone(recovery), []string{"primary_conninfo", "primary_slot_name", "standby_mode",
		"trigger_file", "promote_trigger_file", "archive_cleanup_command"}
	maps.DeleteFunc(out, func(name, value string) bool {
		return !pgconf.IsRecoveryParameter(name) || value == "" || slices.Contains(without, name)
	})
	// PostgreSQL requires a restore_command. Reaching the target must end the recovery, whatever was configured.
	out["restore_command"] = backrest.StrictRestoreCommand(cmp.Or(out["restore_command"], "false"))
	out["recovery_target_action"] = "promote"
	return out
}

// stopAfterRecovery requests a fast shutdown as soon as recovery has finished.
func (b *Bootstrapper) stopAfterRecovery(ctx context.Context) {
	for osproc.Sleep(ctx, 50*time.Millisecond) == nil {
		p, err := pgproc.ReadPIDFile(b.dir.Path)
		if err == nil && p.Status == "ready" && pgproc.IsPostmaster(p.PID, b.dir.Path) {
			_ = osproc.Kill(p.PID, syscall.SIGINT) // it may have exited
			return
		}
	}
}

// prepareIsolatedServerArgs writes the configuration for an isolated server and returns the arguments that select it.
func (b *Bootstrapper) prepareIsolatedServerArgs(c datadir.Control, parameters map[string]string) (args []string, remove func(), err error) {
	hba, removeHBA, err := b.dir.CreateSecretFile("local all all reject\n")
	if err != nil {
		return nil, nil, err
	}
	ident, removeIdent, err := b.dir.CreateSecretFile("\n")
	if err != nil {
		removeHBA()
		return nil, nil, err
	}
	parameters = maps.Clone(parameters)
	for name, value := range c.Settings { // Prepared transactions, for example, do not fit into the defaults.
		parameters[name] = strconv.Itoa(value)
	}
	parameters["hba_file"], parameters["ident_file"] = hba, ident
	conf, removeConf, err := b.dir.CreateSecretFile(pgconf.FormatAutoConf(parameters))
	remove = func() { removeHBA(); removeIdent(); removeConf() }
	if err != nil {
		removeHBA()
		removeIdent()
		return nil, nil, err
	}
	return []string{"--config_file=" + conf}, remove, nil
}

// resetSuperuserPassword sets the configured superuser's password in single-user mode, because a restored cluster has the
// passwords of the original. If disableSubscriptions is true, it also disables subscriptions, which would consume
// changes meant for the original cluster.
func (b *Bootstrapper) resetSuperuserPassword(ctx context.Context, disableSubscriptions bool) error {
	a := b.client.WorkingCredentials(pgclient.Superuser)
	create := fmt.Sprintf("BEGIN IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = %s) THEN CREATE ROLE %s; END IF; END",
		pgsql.QuoteLiteral(a.Username), pgsql.QuoteIdent(a.Username))
	alter := "ALTER ROLE " + pgsql.QuoteIdent(a.Username) + " WITH SUPERUSER LOGIN"
	if a.Password != "" {
		alter += " PASSWORD " + pgsql.QuoteLiteral(a.Password)
	}
	sql := "DO " + pgsql.QuoteLiteral(create) + ";\n" + alter + ";\n"
	if disableSubscriptions {
		sql += "UPDATE pg_catalog.pg_subscription SET subenabled = false WHERE subenabled;\n"
	}
	if err := b.runInSingleUserMode(ctx, sql); err != nil {
		return fmt.Errorf("set the superuser's password: %w", err)
	}
	return nil
}

// runInSingleUserMode runs statements, one per line, in the stopped cluster. It stops at the first error.
func (b *Bootstrapper) runInSingleUserMode(ctx context.Context, sql string) error {
	c, err := datadir.ReadFullControl(b.dir.Path)
	if err != nil {
		return err
	}
	// Single-user mode has no archiver. With archive_mode off, its checkpoint would remove WAL that is not archived yet.
	parameters := map[string]string{"exit_on_error": "on", "log_min_error_statement": "panic", "log_statement": "none",
		"allow_system_table_mods": "on", "archive_mode": "on", "search_path": "pg_catalog"}
	args, remove, err := b.prepareIsolatedServerArgs(c, parameters)
	if err != nil {
		return err
	}
	defer remove()
	out, err := b.programs.Run(ctx, programs.Invocation{Program: "postgres", Dir: b.dir.Path, Stdin: sql,
		Args: append(append([]string{"--single", "-D", b.dir.Path}, args...), "template1")})
	if err != nil && ctx.Err() == nil {
		return errors.New(serverlog.StartupError(out.Stderr))
	}
	return err
}
