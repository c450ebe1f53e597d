//go:build linux

package local

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/wal"
)

const validDatabasesSQL = "SELECT string_agg(datname, ',' ORDER BY datname) FROM pg_database WHERE datconnlimit <> -2 AND oid > 16383"

// inspect returns the result of a query in a temporary copy, and the copy's warning.
func (r *backedUpRig) inspect(recovery backup.Recovery, target backup.Target, sql string) (result, warning string) {
	r.t.Helper()
	c, err := r.create("c", feature.PurposeInspect, recovery, target)
	r.must(err)
	result = r.queryCopy(c, sql)
	r.must(r.copier.RemoveCopy(r.t.Context(), "c"))
	return result, c.Recovery.Warning
}

// duringDrop calls f while DROP DATABASE has invalidated a database and waits for its checkpoint. f receives the PID of that
// session and its transaction ID. The result is that of the command.
func (r *backedUpRig) duringDrop(database string, f func(pid string, xid uint64)) error {
	checkpointer, err := strconv.Atoi(r.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"))
	r.must(err)
	conn := r.session("", nil)
	defer pgsql.Close(conn)
	pid := strconv.Itoa(int(conn.PID()))
	done := make(chan error, 1)
	func() {
		r.must(syscall.Kill(checkpointer, syscall.SIGSTOP))
		defer func() { _ = syscall.Kill(checkpointer, syscall.SIGCONT) }()
		go func() { done <- pgsql.Exec(r.t.Context(), conn, "DROP DATABASE "+database) }()
		r.eventually("the drop waits for its checkpoint", func() bool {
			return r.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event LIKE 'Checkpoint%' AND pid = "+pid) == "1"
		})
		xid, err := strconv.ParseUint(r.sql("SELECT backend_xid FROM pg_stat_activity WHERE pid = "+pid), 10, 32)
		r.must(err)
		f(pid, xid)
	}()
	return <-done
}

// TestTargetBeforeNontransactionalCommand restores to times after which the next commit is that of a command that takes effect
// before it commits.
func TestTargetBeforeNontransactionalCommand(t *testing.T) {
	forCopyVersions(t, testTargetBeforeNontransactionalCommand)
}

func testTargetBeforeNontransactionalCommand(t *testing.T, major string) {
	r := newBackedUpRig(t, major, nil)
	r.run("CREATE DATABASE shop", "CREATE DATABASE crm", "CREATE SEQUENCE s START 100", "CREATE TABLESPACE space LOCATION '"+t.TempDir()+"'")
	r.takeBackup()
	var targets []backup.Target
	for _, command := range []string{"ALTER DATABASE shop SET TABLESPACE space", "DROP DATABASE shop", "DROP TABLESPACE space",
		"SELECT setval('s', 1)"} {
		targets = append(targets, backup.Target{Time: r.now()})
		r.run(command)
	}
	// The record that invalidates this database has a compressed page image.
	r.run("ALTER DATABASE postgres SET wal_compression = on", "CHECKPOINT")
	r.must(r.duringDrop("crm", func(_ string, xid uint64) { targets = append(targets, backup.Target{XID: xid}) }))
	recovery := r.flush()

	const state = "SELECT concat_ws(' ', (" + validDatabasesSQL + `), (SELECT last_value FROM s),
		(SELECT (SELECT count(*) FROM pg_tablespace_databases(t.oid)) FROM pg_tablespace t, pg_ls_dir('pg_tblspc') WHERE spcname = 'space'))`
	for i, want := range []string{"crm,shop 100 0", "crm,shop 100 1", "crm 100 0", "crm 100", "crm 1"} {
		got, warning := r.inspect(recovery, targets[i], state)
		require.Equal(t, want, got, "target %d", i)
		require.Empty(t, warning)
	}
}

// TestTargetDuringDropDatabase restores to points at which the original cluster had an invalid database.
func TestTargetDuringDropDatabase(t *testing.T) { forCopyVersions(t, testTargetDuringDropDatabase) }

func testTargetDuringDropDatabase(t *testing.T, major string) {
	r := newBackedUpRig(t, major, nil)
	r.run("CREATE DATABASE shop", "CREATE TABLE t (n int)")
	r.takeBackup()
	var during backup.Target
	var endsDuring backup.Recovery
	require.Error(t, r.duringDrop("shop", func(pid string, _ uint64) {
		r.run("INSERT INTO t VALUES (1)")
		during.Time = r.now()
		endsDuring = r.flush()
		r.run("SELECT pg_cancel_backend(" + pid + ")")
	}))
	r.run("INSERT INTO t VALUES (2)")
	interrupted := backup.Target{Time: r.now()}
	recovery := r.flush()

	// No point has both the database and the commit that the target includes.
	_, err := r.create("c", feature.PurposeReplace, recovery, during)
	require.ErrorContains(t, err, "shop")
	require.NotErrorIs(t, err, feature.ErrRecoveryFailed)
	advised, err := wal.ParseLSN(regexp.MustCompile(`--to-lsn (\S+)`).FindStringSubmatch(err.Error())[1])
	r.must(err)
	got, _ := r.inspect(recovery, backup.Target{LSN: advised}, validDatabasesSQL)
	require.Equal(t, "shop", got)

	got, warning := r.inspect(endsDuring, backup.Target{}, "SELECT count(*) FROM t")
	require.Equal(t, "1", got)
	require.Contains(t, warning, "shop")
	got, warning = r.inspect(recovery, interrupted, "SELECT count(*) FROM t")
	require.Equal(t, "2", got)
	require.Contains(t, warning, "shop")
}

func TestFindDroppedDatabase(t *testing.T) { forCopyVersions(t, testFindDroppedDatabase) }

func testFindDroppedDatabase(t *testing.T, major string) {
	r := newBackedUpRig(t, major, nil)
	ctx := t.Context()
	r.run("CREATE TABLE t (n int)", `CREATE DATABASE "My Shop"`, "CREATE DATABASE kept", "CREATE DATABASE crm")
	crm := r.session("crm", nil)
	r.must(pgsql.Exec(ctx, crm, "CREATE TABLE public.t ()"))
	pgsql.Close(crm)
	r.takeBackup()
	r.run("INSERT INTO t VALUES (1)", "VACUUM FREEZE", "DROP DATABASE crm") // VACUUM also updates pg_database in place.
	beforeDrop := r.now()
	r.must(r.duringDrop(`"My Shop"`, func(string, uint64) { r.run("INSERT INTO t VALUES (2)") }))
	afterDrop := r.now()
	r.run(`CREATE DATABASE "My Shop"`)
	recovery := r.flush()

	_, err := r.copier.FindDrop(ctx, r.repo, recovery, "", "kept", nil)
	require.ErrorIs(t, err, backup.ErrNotFound)

	drop, err := r.copier.FindDrop(ctx, r.repo, recovery, "", "My Shop", nil)
	r.must(err)
	require.True(t, drop.IsDatabase)
	require.WithinRange(t, drop.At, beforeDrop, afterDrop)
	got, _ := r.inspect(recovery, drop.Target, validDatabasesSQL)
	require.Equal(t, "My Shop,kept", got)

	drop, err = r.copier.FindDrop(ctx, r.repo, recovery, "crm", "t", nil)
	r.must(err)
	require.False(t, drop.IsDatabase)
	got, _ = r.inspect(recovery, drop.Target, validDatabasesSQL)
	require.Equal(t, "My Shop,crm,kept", got)
}

func TestCopyWithDamagedDatabaseFails(t *testing.T) {
	r := newBackedUpRig(t, "15", nil)
	r.run("CREATE DATABASE shop", "CHECKPOINT")
	r.must(os.RemoveAll(filepath.Join(r.cfg.DataDir, "base", r.sql("SELECT oid FROM pg_database WHERE datname = 'shop'"))))
	r.takeBackup()
	_, err := r.create("c", feature.PurposeInspect, r.flush(), backup.Target{})
	require.ErrorIs(t, err, feature.ErrRecoveryFailed)
	require.ErrorContains(t, err, "shop")
}
