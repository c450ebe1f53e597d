package upgrade

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/internal/sys/cmdline"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// RunPostUpgradeMaintenance implements feature.Upgrader. The steps are in the order of their urgency.
func (u *Upgrader) RunPostUpgradeMaintenance(ctx context.Context) (warnings []string, err error) {
	defer fsutil.WrapError(&err, "finish upgrade")
	connect := u.Client.LocalConnector(nil)
	var server struct {
		InRecovery bool     `json:"in_recovery"`
		Archive    string   `json:"archive"`
		Databases  []string `json:"databases"`
	}
	err = connect.QueryJSON(ctx, "", &server, `SELECT json_build_object('in_recovery', pg_is_in_recovery(),
		'archive', current_setting('archive_command'), 'databases', (`+databasesSQL+"))")
	if err != nil {
		return nil, err
	}
	if server.InRecovery {
		return nil, errors.New("the server is a standby, but only the primary can finish an upgrade")
	}
	if args := stanzaUpgradeArgs(server.Archive); args != nil {
		_, err := backrest.Run(ctx, backrest.Invocation{Path: args[0], Args: args[1:], IsUserManaged: true,
			Monitor: u.Programs.MonitorRemoteProgram})
		if err != nil {
			warnings = append(warnings, fmt.Sprintf("WAL is not archived until you run pgbackrest stanza-upgrade: %v", err))
		}
	}
	statements, omitted, err := postUpgradeStatements(ctx, connect, server.Databases, u.Programs.Major())
	warnings = append(warnings, omitted...)
	if err != nil {
		return warnings, err
	}
	for _, s := range statements {
		err := connect.WithSession(ctx, s.database, func(conn *pgconn.PgConn) error {
			if err := pgsql.Exec(ctx, conn, s.settings); err != nil {
				return err
			}
			return pgsql.Exec(ctx, conn, s.sql) // on its own, so that ANALYZE commits after each table
		})
		if isStatementError(err) {
			warnings = append(warnings, fmt.Sprintf("%s failed in database %s and must be run again: %v", s.sql, s.database, err))
		} else if err != nil {
			return warnings, fmt.Errorf("run %s in database %s: %w", s.sql, s.database, err)
		}
	}
	return warnings, nil
}

// postUpgradeStatement is a statement that runs in a session of its own.
type postUpgradeStatement struct {
	database string
	settings string // SET commands
	sql      string
}

// postUpgradeStatements returns the statements that collect statistics and update extensions, and a warning for each update
// that is left to the operator.
func postUpgradeStatements(ctx context.Context, connect pgsql.Connector, databases []string,
	major int) (_ []postUpgradeStatement, warnings []string, _ error) {
	var rough, updates, full []postUpgradeStatement
	for _, database := range databases {
		// From version 18, pg_upgrade carries over all but the extended statistics.
		if major < 18 {
			rough = append(rough, postUpgradeStatement{database, "SET default_statistics_target = 1; SET vacuum_cost_delay = 0", "ANALYZE"})
		}
		var outdated []outdatedExtension
		if err := connect.QueryJSON(ctx, database, &outdated, outdatedExtensionsSQL); err != nil {
			return nil, nil, fmt.Errorf("list the extensions of database %s: %w", database, err)
		}
		for _, extension := range outdated {
			sql := "ALTER EXTENSION " + pgsql.QuoteIdent(extension.Name) + " UPDATE"
			if !extension.Safe {
				warnings = append(warnings, fmt.Sprintf("%s was not run in database %s, because a role that is not a superuser owns "+
					"the extension or can create objects in its schema; review those objects, and run it yourself", sql, database))
				continue
			}
			// Limit the lock wait, because clients queue behind an ALTER EXTENSION that waits for a lock.
			updates = append(updates, postUpgradeStatement{database, "SET lock_timeout = '2s'", sql})
		}
		full = append(full, postUpgradeStatement{database, "", "ANALYZE"})
	}
	return slices.Concat(rough, updates, full), warnings, nil
}

// isStatementError reports whether a statement failed although the server is still usable.
func isStatementError(err error) bool {
	var pgErr *pgconn.PgError
	return errors.As(err, &pgErr) && pgErr.SeverityUnlocalized == "ERROR"
}

// bareBackRestCommand returns the command that runs the same pgBackRest program as archiveCommand, with none of its options. It
// returns nil if archiveCommand does not use pgBackRest.
func bareBackRestCommand(archiveCommand string) []string {
	words, _ := cmdline.Split(archivefilter.UnwrapCommand(archiveCommand))
	if len(words) > 1 && filepath.Base(words[1]) == backrest.ManagedScript {
		return []string{words[0], strings.ReplaceAll(words[1], "%%", "%"), "bare"}
	}
	if args := stanzaUpgradeArgs(archiveCommand); args != nil {
		return []string{args[0]}
	}
	return nil
}

// stanzaOptionPattern matches the options of archive-push that select the stanza, its cluster and its repositories.
var stanzaOptionPattern = regexp.MustCompile(`^--(stanza|config|config-path|config-include-path|lock-path|log-path|(repo|pg)\d*-[a-z0-9-]+)(=|$)`)

// stanzaUpgradeArgs returns the command line that upgrades the stanza of an archive_command, or nil if that is not a plain
// call of pgBackRest.
func stanzaUpgradeArgs(archiveCommand string) []string {
	words, err := cmdline.Split(archivefilter.UnwrapCommand(archiveCommand))
	if err != nil || len(words) == 0 || filepath.Base(words[0]) != "pgbackrest" || !slices.Contains(words, "archive-push") {
		return nil
	}
	args := []string{words[0]}
	for i, word := range words {
		if !stanzaOptionPattern.MatchString(word) {
			continue
		}
		args = append(args, word)
		if !strings.Contains(word, "=") && i+1 < len(words) && !strings.HasPrefix(words[i+1], "--") && words[i+1] != "archive-push" {
			args = append(args, words[i+1])
		}
	}
	return append(args, "--no-online", "stanza-upgrade") // it reads pg_control, and needs no login
}
