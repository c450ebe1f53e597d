//go:build linux

package local

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/backup/pgbackrest"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/wal"
)

const copiesSegmentSize = 1 << 20

// backedUpRig is a primary that archives to a repository.
type backedUpRig struct {
	*rig
	repo       backup.Repository
	repoDir    string
	parameters postgres.Settings
	backup     backup.Backup
}

func newBackedUpRig(t *testing.T, major string, change func(*Config)) *backedUpRig {
	r := &backedUpRig{repoDir: t.TempDir(), rig: newRig(t, major, func(cfg *Config) {
		cfg.InitdbOptions = append(cfg.InitdbOptions, "wal-segsize=1", "data-checksums")
		if change != nil {
			change(cfg)
		}
	})}
	ctx := t.Context()
	tool := pgbackrest.New(pgbackrest.Config{Dir: t.TempDir(), DataDir: r.cfg.DataDir, Program: os.Getenv("PGREGENT_PGBACKREST"),
		ConnParams: func() map[string]string {
			return map[string]string{"host": "127.0.0.1", "port": strconv.Itoa(r.port), "user": r.cfg.Superuser.Username,
				"password": r.cfg.Superuser.Password}
		}})
	at := backup.Location{URL: r.repoDir}
	commands, err := tool.Install(ctx, at)
	r.must(err)
	r.repo, err = tool.Open(ctx, at)
	r.must(err)
	r.parameters = r.settings()
	maps.Copy(r.parameters.Parameters, map[string]string{"archive_mode": "on", "archive_command": commands.Archive,
		"max_prepared_transactions": "2", "fsync": "off", "autovacuum": "off"})
	r.must(r.Initdb(ctx, nil))
	branch, err := r.copier.CurrentBranch(ctx)
	r.must(err)
	r.must(r.repo.Attach(ctx, branch.SystemID, ""))
	r.start(postgres.RolePrimary, r.parameters, postgres.Upstream{})
	r.must(r.PrepareCluster(ctx))
	return r
}

// run runs each script in a session of its own.
func (r *backedUpRig) run(scripts ...string) {
	r.t.Helper()
	for _, script := range scripts {
		conn := r.session("", map[string]string{"search_path": "public"})
		err := pgsql.Exec(r.t.Context(), conn, script)
		pgsql.Close(conn)
		r.must(err)
	}
}

func (r *backedUpRig) takeBackup() {
	var err error
	r.backup, err = r.repo.Backup(r.t.Context(), backup.Options{Full: true})
	r.must(err)
}

// flush archives all WAL, and returns the recovery to its end.
func (r *backedUpRig) flush() backup.Recovery {
	r.t.Helper()
	mark, _, err := r.copier.MarkWAL(r.t.Context())
	r.must(err)
	done := r.dir.Join("pg_wal", "archive_status", mark.Timeline.SegmentName(mark.LSN, copiesSegmentSize)+".done")
	r.eventually("the WAL is archived", func() bool { return fsutil.Exists(done) })
	branch, err := r.copier.CurrentBranch(r.t.Context())
	r.must(err)
	return backup.Recovery{Backup: r.backup, Branch: branch, ArchiveEnd: (mark.LSN/copiesSegmentSize + 1) * copiesSegmentSize}
}

func (r *backedUpRig) create(id string, purpose feature.CopyPurpose, recovery backup.Recovery, target backup.Target) (feature.Copy, error) {
	recovery.Target = target
	return r.copier.CreateCopy(r.t.Context(), id, purpose, r.repo, recovery, nil)
}

// queryCopy runs a query as a user would.
func (r *backedUpRig) queryCopy(c feature.Copy, sql string) string {
	r.t.Helper()
	conn, err := pgconn.Connect(r.t.Context(), fmt.Sprintf("%s dbname=postgres user=%s password=%s lock_timeout=5s", c.ConnString,
		r.cfg.Superuser.Username, r.cfg.Superuser.Password))
	r.must(err)
	defer pgsql.Close(conn)
	value, err := pgsql.QueryText(r.t.Context(), conn, sql)
	r.must(err)
	return value
}

// reopen replaces the Server, as a restart of the agent does.
func (r *backedUpRig) reopen() {
	r.must(r.Close())
	r.recreateComponents()
}

func (r *backedUpRig) now() time.Time {
	micros, err := strconv.ParseInt(r.sql("SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::bigint"), 10, 64)
	r.must(err)
	return time.UnixMicro(micros)
}

func forCopyVersions(t *testing.T, test func(t *testing.T, major string)) {
	for _, major := range []string{"15", "18"} {
		t.Run(major, func(t *testing.T) { test(t, major) })
	}
}

// TestCopyTargets replays across a rise of max_connections, a timeline switch and a new tablespace.
func TestCopyTargets(t *testing.T) { forCopyVersions(t, testCopyTargets) }

func testCopyTargets(t *testing.T, major string) {
	r := newBackedUpRig(t, major, nil)
	ctx := t.Context()
	r.run("CREATE TABLE t (n int PRIMARY KEY)", "ALTER SYSTEM SET work_mem = '7MB'")
	r.takeBackup()
	r.run("INSERT INTO t VALUES (1)", "CREATE TABLE big AS SELECT g, repeat('x', 500) FROM generate_series(1, 25000) g",
		"SELECT pg_logical_emit_message(false, 'spans segments', repeat('x', 2500000))")
	r.run("SELECT pg_replication_origin_create('publisher')",
		"SELECT pg_replication_origin_session_setup('publisher'); CREATE TABLE subscribed ()")
	afterFirst := r.now()
	r.run("INSERT INTO t VALUES (2)", "SELECT pg_create_restore_point('second')", "INSERT INTO t VALUES (3)")

	r.proc.Stop(syscall.SIGINT)
	r.parameters.Parameters["max_connections"] = "150"
	r.start(postgres.RoleReplica, r.parameters, postgres.Upstream{})
	r.must(r.Promote(ctx, "test", 0))
	location := t.TempDir()
	r.run("BEGIN; CREATE TABLE gone (n int); DROP TABLE gone; TRUNCATE t; INSERT INTO t VALUES (4); PREPARE TRANSACTION 'p'")
	xid, err := strconv.ParseUint(r.sql("SELECT transaction FROM pg_prepared_xacts"), 10, 32)
	r.must(err)
	r.run("COMMIT PREPARED 'p'", "CREATE TABLESPACE space LOCATION '"+location+"'",
		"CREATE TABLE spaced TABLESPACE space AS SELECT 'old' AS v")
	recovery := r.flush()
	require.Len(t, recovery.Branch.HistoryFiles, 1)
	r.run("DROP TABLE spaced", "INSERT INTO t VALUES (5)", "CHECKPOINT")
	r.flush()

	records := map[string]feature.WALRecord{}
	r.must(r.copier.ScanWAL(ctx, r.repo, recovery.Branch, r.backup.Major, r.backup.Stop.LSN, recovery.ArchiveEnd, func(record feature.WALRecord) bool {
		records[fmt.Sprint(record.XID, record.Name)] = record
		return true
	}))
	require.WithinRange(t, records["0second"].Time, afterFirst, r.now())
	prepared := records[fmt.Sprint(xid, "")]
	require.NotZero(t, prepared.LSN)

	const rows = "SELECT string_agg(n::text, ',' ORDER BY n) FROM t"
	var positions []wal.Position
	for _, test := range []struct {
		target backup.Target
		want   string
	}{
		{backup.Target{XID: xid}, "1,2,3"}, // The open transaction has locked the table.
		{backup.Target{LSN: prepared.LSN}, "1,2,3"},
		{backup.Target{Time: afterFirst}, "1"},
		{backup.Target{Name: "second"}, "1,2"},
	} {
		c, err := r.create("c", feature.PurposeInspect, recovery, test.target)
		r.must(err)
		r.queryCopy(c, "SELECT pg_wal_replay_resume()")
		require.Equal(t, test.want, r.queryCopy(c, rows), "%+v", test.target)
		positions = append(positions, c.Position)
		r.must(r.copier.RemoveCopy(ctx, "c"))
	}
	require.Equal(t, positions[0], positions[1])
	require.EqualValues(t, []wal.Timeline{2, 1}, []wal.Timeline{positions[0].Timeline, positions[2].Timeline})

	before := fsutil.TreeSize(location)
	end, err := r.create("end", feature.PurposeInspect, recovery, backup.Target{})
	r.must(err)
	require.Equal(t, wal.Position{Timeline: 2, LSN: recovery.ArchiveEnd}, end.Position)
	require.Equal(t, "4MB off", r.queryCopy(end, "SELECT current_setting('work_mem') || ' ' || current_setting('archive_mode')"))
	r.reopen()
	copies, err := r.copier.Copies(ctx)
	r.must(err)
	require.Len(t, copies, 1)
	r.eventually("the copy runs again", func() bool {
		copies, _ = r.copier.Copies(ctx)
		return copies[0].ConnString != ""
	})
	require.Equal(t, "4", r.queryCopy(copies[0], rows))
	require.Equal(t, "old", r.queryCopy(copies[0], "TABLE spaced"))
	require.Equal(t, before, fsutil.TreeSize(location))
	r.must(r.copier.RemoveCopy(ctx, "end"))

	_, err = r.create("c", feature.PurposeReplace, recovery, backup.Target{})
	require.ErrorContains(t, err, "newer backup")
	_, err = r.create("c", feature.PurposeTest, recovery, backup.Target{Time: r.now()})
	require.ErrorContains(t, err, "no commit after")
	missing := wal.Timeline(1).SegmentName(r.backup.Stop.LSN+3*copiesSegmentSize, copiesSegmentSize)
	files, _ := filepath.Glob(filepath.Join(r.repoDir, "archive", "*", "*", "*", missing+"*"))
	r.must(os.Remove(files[0]))
	_, err = r.create("c", feature.PurposeTest, recovery, backup.Target{})
	require.ErrorContains(t, err, missing)
	require.NoDirExists(t, r.cfg.DataDir+".copies")
}

func TestFindDropAndDump(t *testing.T) { forCopyVersions(t, testFindDropAndDump) }

func testFindDropAndDump(t *testing.T, major string) {
	r := newBackedUpRig(t, major, nil)
	ctx := t.Context()
	r.run("CREATE SCHEMA other", "CREATE TABLE other.kept (n int)", "CREATE TABLE kept (n int)")
	r.takeBackup()
	r.run(`CREATE SCHEMA app; CREATE TABLE app.draft (id serial PRIMARY KEY) PARTITION BY RANGE (id);
		CREATE TABLE app."Part.1" PARTITION OF app.draft DEFAULT`,
		"ALTER TABLE app.draft RENAME TO orders", "INSERT INTO app.orders DEFAULT VALUES", "VACUUM FULL app.orders",
		"CREATE TABLE lines (id int REFERENCES app.orders); CREATE VIEW recent AS TABLE app.orders", "VACUUM FULL kept",
		"INSERT INTO app.orders DEFAULT VALUES")
	beforeDrop := r.now()
	r.run("DROP SCHEMA app CASCADE")
	afterDrop := r.now()
	r.run("DROP TABLE other.kept")
	recovery := r.flush()

	_, err := r.copier.FindDrop(ctx, r.repo, recovery, "postgres", "kept", nil)
	require.ErrorIs(t, err, backup.ErrNotFound)
	drop, err := r.copier.FindDrop(ctx, r.repo, recovery, "postgres", "app.orders", nil)
	r.must(err)
	require.WithinRange(t, drop.At, beforeDrop, afterDrop)

	_, err = r.create("c", feature.PurposeInspect, recovery, drop.Target)
	r.must(err)
	var script bytes.Buffer
	require.ErrorContains(t, r.copier.DumpTables(ctx, "c", "postgres", []string{"app.order"}, false, &script), "no table")
	r.must(r.copier.DumpTables(ctx, "c", "postgres", []string{"app.orders"}, false, &script))
	require.Contains(t, script.String(), "--   table constraint lines_id_fkey on public.lines: FOREIGN KEY")
	require.Contains(t, script.String(), "--   view public.recent\n")
	psql := exec.CommandContext(ctx, filepath.Join(r.cfg.BinDir, "psql"), "-X", "-h", "127.0.0.1", "-p", strconv.Itoa(r.port), "-U",
		r.cfg.Superuser.Username, "postgres")
	psql.Env, psql.Stdin = append(os.Environ(), "PGPASSWORD="+r.cfg.Superuser.Password), &script
	out, err := psql.CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(out), "restore --load", "a superuser cannot run the script with psql")
}

func TestVerifyCopy(t *testing.T) { forCopyVersions(t, testVerifyCopy) }

func testVerifyCopy(t *testing.T, major string) {
	r := newBackedUpRig(t, major, nil)
	ctx := t.Context()
	r.run("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)",
		`CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no DDL'; END$$;
		CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION refuse()`)
	r.takeBackup()
	recovery := r.flush()
	_, err := r.create("good", feature.PurposeTest, recovery, backup.Target{})
	r.must(err)
	for sql, want := range map[string]string{
		"SELECT count(*) = 1 FROM t": "", "SELECT false": "not returned true", "DELETE FROM t RETURNING true": "SQLSTATE 25006",
		"SELECT ('canary' || n)::int = 1 FROM t": "SQLSTATE 22P02 (data exception)",
	} {
		findings, err := r.copier.VerifyCopy(ctx, "good", backup.Query{SQL: sql})
		r.must(err)
		require.Equal(t, want == "", len(findings) == 0, findings)
		require.Contains(t, strings.Join(findings, ""), want)
		require.NotContains(t, strings.Join(findings, ""), "canary")
	}
	catalog, err := r.repo.Catalog(ctx)
	r.must(err)
	require.Empty(t, catalog.Archives[0].Timelines)

	_, err = r.create("bad", feature.PurposeTest, recovery, backup.Target{})
	r.must(err)
	file := filepath.Join(r.cfg.DataDir+".copies", "bad", "data", r.sql("SELECT pg_relation_filepath('public.t')"))
	r.must(os.WriteFile(file, bytes.Repeat([]byte{1}, 8192), 0o600))
	findings, err := r.copier.VerifyCopy(ctx, "bad", backup.Query{})
	r.must(err)
	require.Contains(t, strings.Join(findings, "\n"), "public.t")

	r.reopen()
	copies, err := r.copier.Copies(ctx)
	r.must(err)
	require.Empty(t, copies)
	r.eventually("test copies are removed", func() bool { return !fsutil.Exists(r.cfg.DataDir + ".copies") })
}

func TestCopyRemovesReplayedWAL(t *testing.T) {
	r := newBackedUpRig(t, "15", nil)
	r.run("CREATE TABLE t (n int)")
	r.takeBackup()
	for range 12 {
		r.run("INSERT INTO t VALUES (1)", "SELECT pg_switch_wal()", "CHECKPOINT")
	}
	c, err := r.create("c", feature.PurposeInspect, r.flush(), backup.Target{})
	r.must(err)
	require.Equal(t, "t", r.queryCopy(c, "SELECT count(*) <= 2 FROM pg_ls_waldir()"))

	r.reopen()
	r.eventually("the copy runs again", func() bool {
		copies, err := r.copier.Copies(t.Context())
		r.must(err)
		c = copies[0]
		return c.ConnString != ""
	})
	require.Equal(t, "12", r.queryCopy(c, "SELECT count(*) FROM t"))
}

func TestDetachCopy(t *testing.T) { forCopyVersions(t, testDetachCopy) }

func testDetachCopy(t *testing.T, major string) {
	walDir, location := filepath.Join(t.TempDir(), "wal"), filepath.Join(t.TempDir(), "space")
	r := newBackedUpRig(t, major, func(cfg *Config) { cfg.InitdbOptions = append(cfg.InitdbOptions, "waldir="+walDir) })
	ctx := t.Context()
	r.must(os.Mkdir(location, 0o700))
	r.run("CREATE TABLESPACE space LOCATION '"+location+"'", "CREATE TABLE t TABLESPACE space AS SELECT 1 AS n",
		"ALTER SYSTEM SET work_mem = '7MB'")
	r.takeBackup()
	// Every segment gets records that take locks, and no checkpoint lets the copy remove it.
	r.run("DO $$BEGIN FOR i IN 1..20000 LOOP LOCK TABLE t; COMMIT; END LOOP; END$$",
		"BEGIN; DROP TABLE t; SELECT pg_create_restore_point('locked'); COMMIT")
	c, err := r.create("c", feature.PurposeReplace, r.flush(), backup.Target{Name: "locked"})
	r.must(err)
	require.Equal(t, "1", r.queryCopy(c, "TABLE t"))

	d, err := r.copier.Detach(ctx, "c")
	r.must(err)
	require.Equal(t, map[string]string{walDir: walDir + ".copies/c", location: location + ".copies/c"}, d.External)
	autoConf, err := os.ReadFile(filepath.Join(d.DataDir, "postgresql.auto.conf"))
	r.must(err)
	require.Contains(t, string(autoConf), "7MB")
	// originalAt returns the cluster's segment that begins at start, without what follows the copy's position.
	originalAt := func(start wal.LSN) []byte {
		content, err := os.ReadFile(r.dir.WALFile(wal.Timeline(1).SegmentName(start, copiesSegmentSize)))
		r.must(err)
		clear(content[min(c.Position.LSN-start, copiesSegmentSize):])
		return content
	}
	first, last := r.backup.Stop.LSN&^(copiesSegmentSize-1), c.Position.LSN&^(copiesSegmentSize-1)
	require.Greater(t, last, first+copiesSegmentSize)
	for start := first; start <= last; start += copiesSegmentSize {
		name := wal.Timeline(1).SegmentName(start, copiesSegmentSize)
		got, err := os.ReadFile(filepath.Join(d.DataDir, "pg_wal", name))
		r.must(err)
		require.True(t, bytes.Equal(originalAt(start), got), "%s must have the original WAL up to the position, and no more", name)
		require.FileExists(t, filepath.Join(d.DataDir, "pg_wal", "archive_status", name+".done"))
	}

	r.reopen()
	again, err := r.copier.Detach(ctx, "c")
	r.must(err)
	require.Equal(t, d.Position, again.Position)

	// The first segment of the new timeline is archived and sent to the standbys. It begins with the WAL of the old one.
	_, err = r.copier.ForkReplacement(ctx, "c", 2, "test", true)
	r.must(err)
	forked, err := os.ReadFile(filepath.Join(d.DataDir, "pg_wal", wal.Timeline(2).SegmentName(last, copiesSegmentSize)))
	r.must(err)
	inherited := c.Position.LSN - last
	require.True(t, bytes.Equal(originalAt(last)[:inherited], forked[:inherited]), "the new timeline must inherit the original WAL")
	ready, _ := filepath.Glob(filepath.Join(d.DataDir, "pg_wal", "archive_status", "00000001*.ready"))
	require.Empty(t, ready)
	r.must(r.copier.RemoveCopy(ctx, "c"))
	require.NoDirExists(t, walDir+".copies")
	require.NoDirExists(t, location+".copies")
}

// TestBranchOfManyTimelines gives a cluster the history of 1,000 promotions.
func TestBranchOfManyTimelines(t *testing.T) {
	const tip = 1001
	r := newBackedUpRig(t, "15", nil)
	r.run("CREATE TABLE t AS SELECT 1 AS n")
	r.proc.Stop(syscall.SIGINT)
	var history []byte
	for timeline := wal.Timeline(2); timeline <= tip; timeline++ {
		history = fmt.Appendf(history, "%d\t0/%X\tno recovery target specified\n", timeline-1, uint32(timeline))
		r.must(os.WriteFile(r.dir.WALFile(timeline.HistoryFileName()), history, 0o600))
	}
	firstSegment := fmt.Sprintf("%08X0000000100000000", tip)
	out, err := exec.Command(filepath.Join(r.cfg.BinDir, "pg_resetwal"), "-l", firstSegment, r.cfg.DataDir).CombinedOutput()
	require.NoError(t, err, "%s", out)
	r.start(postgres.RolePrimary, r.parameters, postgres.Upstream{})
	r.takeBackup()
	recovery := r.flush()
	encoded, err := json.Marshal(recovery.Branch)
	r.must(err)
	t.Logf("the branch takes %d bytes, and the last history file %d", len(encoded), len(history))
	require.Less(t, len(encoded), 3*len(history))

	c, err := r.create("c", feature.PurposeInspect, recovery, backup.Target{})
	r.must(err)
	for _, timeline := range []wal.Timeline{2, 500, tip} {
		want, err := os.ReadFile(r.dir.WALFile(timeline.HistoryFileName()))
		r.must(err)
		require.Equal(t, string(want), r.queryCopy(c, "SELECT pg_read_file('pg_wal/"+timeline.HistoryFileName()+"')"))
	}
	r.must(r.copier.RemoveCopy(t.Context(), "c"))
}
