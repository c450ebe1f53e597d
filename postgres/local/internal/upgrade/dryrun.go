package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/format/actionkind"
	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// dryRun tries the new version with the member's configuration, extensions and libraries. On a primary, it then
// upgrades a copy of the schema and predicts the outage from the time that takes.
//
// pg_upgrade --check is not enough, because it does not restore the schema, and some pairs of minor versions fail only
// there. It also needs a Unix socket of the running server, which may have none.
func (u *Upgrader) dryRun(ctx context.Context, real layout, p oldClusterInfo, inv serverInventory, found *blockerList) (outage time.Duration, err error) {
	work := real.data + checkSuffix
	l := layout{from: real.from, to: real.to, newBin: real.newBin, work: work, old: filepath.Join(work, "old")}
	if err := os.Mkdir(work, 0o700); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, removeDir(work)) }()
	s, err := u.newSandbox(p, work)
	if err != nil {
		return 0, err
	}
	defer s.close()
	if err := u.initdb(ctx, p, l.newCluster()); err != nil {
		return 0, fmt.Errorf("PostgreSQL %d cannot create a cluster like this one: %w", l.to, err)
	}
	if err := s.checkNewVersion(ctx, l.newCluster(), inv, found); err != nil {
		return 0, err
	}
	began := time.Now()
	err = s.withTemporaryServer(ctx, l.newCluster(), func(pgsql.Connector) error { return nil }, "-c", "hba_file="+inv.HBAFile)
	if err != nil {
		found.add("pg_hba", err.Error(), "change pg_hba so that it suits both versions")
	}
	restart := time.Since(began)
	found.checkBackRest(ctx, l, inv.ArchiveCommand)
	if p.InRecovery {
		return 0, nil
	}

	old := cluster{dataDir: l.old, binDir: u.Programs.BinDir(), major: l.from}
	code := ownerCode{}
	psqlArgs, err := u.dumpSchema(ctx, s, inv, work, code)
	if len(code) > 0 {
		*found = append(*found, code.blockers()...)
		return 0, nil
	}
	if err == nil {
		err = u.restoreSchema(ctx, s, old, psqlArgs)
	}
	if err != nil {
		return 0, fmt.Errorf("the schema cannot be copied for a dry run: %w", err)
	}
	// Flush the scratch clusters now, so that the measured time does not include that. The real upgrade does not have
	// to write them during the outage.
	if err := fsutil.SyncFileSystem(work); err != nil {
		return 0, err
	}
	began = time.Now()
	// This may fail for a reason that is known by now, but pg_upgrade's own checks come first and may find others.
	if _, err := u.runLinkUpgrade(ctx, "check", l, s.oldInfo, old); err != nil {
		found.add("pg_upgrade", fmt.Sprintf("a dry run with a copy of the schema failed (%v)", err), "unless another obstacle "+
			"explains that, correct the object in the error, or try a later minor release of the new version")
	}
	return predictOutage(time.Since(began), restart, len(inv.slots) > 0), nil
}

// predictOutage estimates the outage of the real upgrade. To the duration of the dry run it adds the primary's own
// shutdown and start, and the temporary server that recreates logical slots. restart is the time to start and stop a
// server.
func predictOutage(dryRun, restart time.Duration, hasSlots bool) time.Duration {
	restarts := time.Duration(2)
	if hasSlots {
		restarts++
	}
	return (dryRun + restarts*restart).Round(10 * time.Millisecond)
}

// checkBackRest creates a scratch stanza for the new cluster of a dry run, if pgBackRest is the archiver. A release that
// predates the new version could neither archive its WAL nor back it up.
func (b *blockerList) checkBackRest(ctx context.Context, l layout, archiveCommand string) {
	command := bareBackRestCommand(archiveCommand)
	if command == nil {
		return
	}
	_, err := backrest.Run(ctx, backrest.Invocation{Path: command[0], Args: append(command[1:],
		"--no-config", "--no-online", "--log-level-file=off", "--log-level-stderr=error", "--stanza=check",
		"--pg1-path="+l.newDir(), "--repo1-path="+filepath.Join(l.work, "repo"),
		"--lock-path="+filepath.Join(l.work, "lock"), "stanza-create",
	)})
	if err != nil {
		b.addAction("pgBackRest", fmt.Sprintf("pgBackRest cannot create a scratch stanza (%v)", err), actionkind.Install,
			fmt.Sprintf("a release of pgBackRest that supports PostgreSQL %d", l.to), "")
	}
}

// dumpLockTimeout is how many milliseconds the dump of a dry run waits for a table that an application has locked.
const dumpLockTimeout = "30000"

// dumpSchema writes the schema of the running server to files in dir, in the way that pg_upgrade dumps a schema, and returns the
// arguments with which psql restores them. It omits tablespaces, whose directories a copy would share with the server, and
// passwords of roles. The dump must not be restored if the search of the databases has added anything to found.
func (u *Upgrader) dumpSchema(ctx context.Context, s *sandbox, inv serverInventory, dir string,
	found ownerCode) (psqlArgs []string, _ error) {
	p := s.oldInfo
	account := u.Client.WorkingCredentials(pgclient.Superuser)
	host, port := u.Client.SuperuserAddress()
	env, remove, err := u.Client.CreateToolPassFile(account, host, port)
	if err != nil {
		return nil, err
	}
	defer remove()
	env = append(env, pgclient.PGOptionsEnv(u.Client.SessionSettingsFor(pgclient.Target{Account: pgclient.Superuser})))
	dump := func(program string, server pgclient.ConnInfo, args ...string) error {
		file := "--file=" + filepath.Join(dir, fmt.Sprintf("schema%d.sql", len(psqlArgs)))
		psqlArgs = append(psqlArgs, file)
		_, err := u.runTagged(ctx, programs.Invocation{Program: filepath.Join(u.Programs.BinDir(), program), Env: env, Args: append(args,
			"--binary-upgrade", "--no-tablespaces", "--no-sync", "--no-password", "--lock-wait-timeout="+dumpLockTimeout, "--role="+p.InstallUser,
			file, "--dbname="+server.With("application_name", program).String(),
		)})
		return err
	}
	if err := dump("pg_dumpall", u.Client.ConnInfo(account, host, port, ""), "--globals-only", "--no-role-passwords"); err != nil {
		return nil, err
	}
	for _, database := range inv.Databases {
		// The search and the dump share a snapshot. Otherwise an owner could create an object between them.
		err := u.Client.LocalConnector(nil).WithSession(ctx, database, func(conn *pgconn.PgConn) error {
			if err := pgsql.Exec(ctx, conn, "BEGIN ISOLATION LEVEL REPEATABLE READ"); err != nil {
				return err
			}
			snapshot, err := pgsql.QueryText(ctx, conn, "SELECT pg_export_snapshot()")
			if err != nil {
				return err
			}
			if err := u.findOwnerCode(ctx, conn, p.TrustedOwners, found); err != nil || len(found) > 0 {
				return err
			}
			args := []string{"--schema-only", "--snapshot=" + snapshot}
			if database == "template1" || database == "postgres" { // initdb creates these.
				psqlArgs = append(psqlArgs, `--command=\connect `+database)
			} else {
				args = append(args, "--create")
			}
			if inv.lockTables[database].IsCrowded() {
				return s.withLockRelay(ctx, database, func(relay pgclient.ConnInfo) error { return dump("pg_dump", relay, args...) })
			}
			return dump("pg_dump", u.Client.ConnInfo(account, host, port, "").With("dbname", database), args...)
		})
		if err != nil {
			return nil, fmt.Errorf("database %s: %w", database, err)
		}
	}
	return psqlArgs, nil
}

// restoreSchema creates the cluster c from the result of dumpSchema.
func (u *Upgrader) restoreSchema(ctx context.Context, s *sandbox, c cluster, psqlArgs []string) error {
	if err := u.initdb(ctx, s.oldInfo, c); err != nil {
		return err
	}
	return s.withTemporaryServer(ctx, c, func(connect pgsql.Connector) error {
		env := []string{pgclient.PGOptionsEnv(pgclient.SessionSettings(c.major))} // the dump restores the settings of databases
		_, err := u.runTagged(ctx, programs.Invocation{Program: filepath.Join(c.binDir, "psql"), Env: env, Args: append([]string{
			"--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", "--set=VERBOSITY=terse", "--output=" + os.DevNull,
			"--host=" + s.dir, "--port=" + sandboxPort, "--username=" + s.oldInfo.InstallUser, "--dbname=template1",
		}, psqlArgs...)})
		if err != nil {
			return err
		}
		// The dump sets the freeze horizons of the running server, but the control file is that of a new cluster. From
		// version 19, pg_upgrade refuses a database whose horizon is older than the control file's.
		return connect.Exec(ctx, "", "UPDATE pg_database SET datfrozenxid = oldest_xid, datminmxid = oldest_multi_xid "+
			"FROM pg_control_checkpoint()")
	})
}
