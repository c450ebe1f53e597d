//go:build linux

package keeper

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/pg/sessionstate"
)

const computedSetter = `CREATE FUNCTION set_any(n text) RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN set_config('app.' || n, '1', false); END$$;`

// TestMovedState checks that a query has the same result on a new backend.
//
//make:ci
func TestMovedState(t *testing.T) {
	subtests := map[string]func(*testing.T, *rig){}
	for name, c := range map[string]struct{ schema, login, setup, meanwhile, query, want string }{
		"Settings": {setup: `SET search_path = "a b", public; SET TIME ZONE -7; SET default_transaction_isolation = serializable`,
			query: "SELECT current_setting('search_path'), current_setting('TimeZone'), current_setting('transaction_isolation')",
			want:  `"a b", public|<-07>+07|serializable`},
		"StartupParameters": {login: "application_name=shop options=-cwork_mem=7MB", setup: "SET work_mem = '9MB'",
			query: "BEGIN; RESET work_mem; SELECT current_setting('application_name'), current_setting('work_mem'); ROLLBACK", want: "shop|7MB"},
		"Role": {setup: "SET ROLE reader", query: "SELECT session_user, current_user", want: "app|reader"},
		"SessionAuthorization": {login: "user=postgres", setup: "SET log_statement = ddl; SET SESSION AUTHORIZATION app; SET ROLE reader",
			query: "SELECT session_user, current_user, current_setting('log_statement')", want: "app|reader|ddl"},
		"Encoding": {setup: "SET client_encoding = LATIN1; SELECT set_config('app.name', chr(228), false)",
			query: "SELECT ascii(current_setting('app.name')), length(current_setting('app.name'))", want: "228|1"},
		"CustomSettings": {setup: `SET "App" . Tenant TO 'acme'; SELECT set_config('app.user', '7', false); SET LOCAL app.local = 1`,
			query: "SELECT string_agg(quote_nullable(current_setting('app.' || n, true)), ' ') FROM unnest('{tenant,user,local,other}'::text[]) n",
			want:  "'acme' '7' '' NULL"},
		"SettingOfFunction": {schema: "CREATE FUNCTION login() RETURNS void LANGUAGE sql AS $$SET app.tenant = acme$$", setup: "SELECT login()",
			query: "SELECT current_setting('app.' || 'tenant')", want: "acme"},
		"SettingOfView": {schema: "CREATE VIEW login AS SELECT set_config('app.tenant', 'acme', false); GRANT SELECT ON login TO app",
			setup: "TABLE login", query: "SELECT current_setting('app.' || 'tenant')", want: "acme"},
		"SettingOfPolicy": {schema: `CREATE TABLE docs AS SELECT 'acme' tenant; ALTER TABLE docs ENABLE ROW LEVEL SECURITY; GRANT SELECT ON docs TO app;
			CREATE POLICY own ON docs USING (tenant = current_setting('app.tenant', true))`,
			setup: "DO $$BEGIN EXECUTE reverse('emca = tnanet.ppa TES'); END$$", query: "SELECT count(*) FROM docs", want: "1"},
		"SettingOfLibrary": {schema: "CREATE EXTENSION pg_trgm", setup: "SELECT set_limit(0.5)", query: "SELECT show_limit()", want: "0.5"},
		"SettingOfDatabase": {schema: "ALTER DATABASE DB SET work_mem = '5MB'", meanwhile: "ALTER DATABASE DB SET work_mem = '6MB'",
			query: "SHOW work_mem", want: "5MB"},
		"NewDefault": {meanwhile: "ALTER DATABASE DB SET TimeZone = 'Asia/Tokyo'", setup: "SELECT 1",
			query: "SELECT current_setting('TimeZone') = 'Asia/Tokyo'", want: "f"},
		"HiddenDefault": {schema: "ALTER DATABASE DB SET session_preload_libraries = auto_explain", query: "SELECT 1", want: "1"},
		"SettingOfDefault": {schema: `CREATE TABLE t(a text DEFAULT set_config('app.a', '1', false) CHECK (set_config('app.b', '2', false) = '2'));
			GRANT ALL ON t TO app`, setup: "INSERT INTO t DEFAULT VALUES",
			query: "SELECT current_setting('app.' || 'a') || current_setting('app.' || 'b')", want: "12"},
		"UncalledSetter": {schema: computedSetter + "CREATE EXTENSION dblink", query: "SELECT 1", want: "1"},
		"Prepare":        {setup: "/* sum */ PREPARE q(int) AS SELECT $1 + 1;", query: "EXECUTE q(1)", want: "2"},
		"ReleasedState": {setup: "CREATE TEMP TABLE t(); DROP TABLE t; LISTEN a; UNLISTEN *; SELECT pg_advisory_lock(1), pg_advisory_unlock(1)",
			query: "SELECT 1", want: "1"},
		"HostileSearchPath": {schema: `CREATE FUNCTION never(text, text) RETURNS bool LANGUAGE sql RETURN false; CREATE VIEW pg_proc AS SELECT;
			CREATE OPERATOR = (FUNCTION = never, LEFTARG = text, RIGHTARG = text)`,
			setup: "SET search_path = public, pg_catalog; SET app.x = 1", query: "SHOW app.x", want: "1"},
	} {
		subtests[name] = func(t *testing.T, r *rig) {
			run(t, r.admin, strings.ReplaceAll(c.schema, " DB ", " "+r.database+" "))
			conn := r.open(c.login)
			run(t, conn, c.setup)
			for range 2 {
				pid := run(t, conn, "SELECT pg_backend_pid()")
				run(t, r.admin, strings.ReplaceAll(c.meanwhile, " DB ", " "+r.database+" "))
				r.switchover()
				require.Equal(t, c.want, run(t, conn, c.query))
				require.NotEqual(t, pid, run(t, conn, "SELECT pg_backend_pid()"))
			}
		}
	}
	onEachVersion(t, subtests)
}

// TestObstacles checks that the status predicts, and the log explains, the end of a session whose state cannot be moved.
//
//make:ci
func TestObstacles(t *testing.T) {
	subtests := map[string]func(*testing.T, *rig){}
	for name, c := range map[string]struct {
		schema, setup string
		want          sessionstate.Obstacle
	}{
		"Listen":          {"", "LISTEN jobs", sessionstate.Listening},
		"AdvisoryLock":    {"", "SELECT pg_advisory_lock(1)", sessionstate.AdvisoryLock},
		"TemporaryTable":  {"", "CREATE TEMP TABLE t()", sessionstate.TemporaryObjects},
		"HeldCursor":      {"", "DECLARE c CURSOR WITH HOLD FOR SELECT 1", sessionstate.HeldCursor},
		"Seed":            {"", "SELECT setseed(0.5)", sessionstate.RandomSeed},
		"Load":            {"", "LOAD'auto_explain'", sessionstate.Library},
		"CompoundPrepare": {"CREATE TABLE t()", "PREPARE q AS SELECT 1; INSERT INTO t DEFAULT VALUES", sessionstate.CompoundPrepare},
		"InvalidPrepare":  {"CREATE TABLE t()", "DO $$BEGIN EXECUTE 'PREPARE q AS TABLE t'; DROP TABLE t; END$$", sessionstate.InvalidPrepare},
		"RoundedSetting":  {"", "SET cursor_tuple_fraction = 0.1234567", sessionstate.RoundedSetting},
		"ComputedName":    {"", "SELECT set_config('app.' || 'x', '1', false)", sessionstate.ComputedSetting},
		"ComputedInDo":    {"", "DO $$BEGIN EXECUTE format('SET app.%I = 1', 'x'); END$$", sessionstate.ComputedSetting},
		"ComputedInFunction": {computedSetter + "CREATE FUNCTION outermost() RETURNS text RETURN set_any('x')", "SELECT outermost()",
			sessionstate.ComputedSetting},
		"ComputedInTrigger": {computedSetter + `CREATE TABLE t(); CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS
			$$BEGIN PERFORM set_any('x'); RETURN NULL; END$$; CREATE TRIGGER f AFTER INSERT ON t EXECUTE FUNCTION f()`,
			"INSERT INTO t DEFAULT VALUES", sessionstate.ComputedSetting},
		"ExtensionInC": {"CREATE EXTENSION dblink", "SELECT dblink_get_connections()", sessionstate.Library},
		// Any language other than SQL and PL/pgSQL counts, so a second name for PL/pgSQL needs no further package.
		"Language": {"CREATE LANGUAGE plother HANDLER plpgsql_call_handler; CREATE FUNCTION f() RETURNS void LANGUAGE plother AS 'BEGIN END'",
			"SELECT f()", sessionstate.Language},
		"LanguageInDo": {"CREATE LANGUAGE plother HANDLER plpgsql_call_handler INLINE plpgsql_inline_handler", "DO 'BEGIN END' LANGUAGE plother",
			sessionstate.Language},
	} {
		subtests[name] = func(t *testing.T, r *rig) {
			conn := r.open("user=postgres")
			require.Equal(t, 1, r.surveySessions().Movable, "the catalogs are read again after they change")
			run(t, r.admin, c.schema)
			run(t, conn, c.setup)
			status, err := RequestStatus(t.Context(), "tcp", r.kept)
			require.NoError(t, err)
			require.Equal(t, Status{Primary: "pg1", Unmovable: map[sessionstate.Obstacle]int{c.want: 1}}, status)

			r.pause()
			r.resume()
			require.Equal(t, fmt.Sprint(conn.PID()), run(t, conn, "SELECT pg_backend_pid()"), "the cutover was called off")

			r.pause()
			r.stopBackends()
			requireTerminated(t, conn)
			r.await("the log has the reason", func() bool { return strings.Contains(r.log.String(), string(c.want)) })
		}
	}
	onEachVersion(t, subtests)
}

//make:ci
func TestMove(t *testing.T) {
	onEachVersion(t, map[string]func(*testing.T, *rig){
		"PreparedStatements":    testPreparedStatements,
		"StaleStatements":       testStaleStatements,
		"BoundName":             testBoundName,
		"OpenTransaction":       testOpenTransaction,
		"BriefObstacle":         testBriefObstacle,
		"EndlessPipeline":       testEndlessPipeline,
		"ExtendedCopy":          testExtendedCopy,
		"LeavingClient":         testLeavingClient,
		"LockedOutRole":         testLockedOutRole,
		"Failover":              testFailover,
		"Preparation":           testPreparation,
		"Spare":                 testSpare,
		"ChangedLiterals":       testChangedLiterals,
		"DefaultAddedMeanwhile": testDefaultAddedMeanwhile,
		"ReplacedDatabase":      testReplacedDatabase,
		"LockedTable":           testLockedTable,
		"ExactlyOnce":           testExactlyOnce,
		"ParameterStatus":       testParameterStatus,
	})
}

func execute(t *testing.T, conn *pgconn.PgConn, name string, args ...[]byte) (string, error) {
	result := conn.ExecPrepared(t.Context(), name, args, nil, nil).Read()
	if result.Err != nil {
		return "", result.Err
	}
	return string(result.Rows[0][0]), nil
}

func prepare(t *testing.T, conn *pgconn.PgConn, name, sql string, types ...uint32) {
	t.Helper()
	_, err := conn.Prepare(t.Context(), name, sql, types)
	require.NoError(t, err)
}

func testPreparedStatements(t *testing.T, r *rig) {
	const int8OID = 20
	conn := r.open()
	prepare(t, conn, "named", "SELECT pg_typeof($1)", int8OID)
	prepare(t, conn, "", "SELECT $1::int + 1")
	for range 2 {
		r.switchover()
		for name, want := range map[string]string{"named": "bigint", "": "2"} {
			got, err := execute(t, conn, name, []byte("1"))
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
	}
	require.Equal(t, "1", run(t, conn, "SELECT count(*) FROM pg_prepared_statements"))
	r.switchover()
	_, err := execute(t, conn, "", []byte("1"))
	requireCode(t, err, "26000") // The simple query has destroyed the unnamed statement.

	// A text that is too long to keep makes the cutover wait for its execution.
	prepare(t, conn, "", "SELECT length('"+strings.Repeat("x", 100_000)+"')")
	r.announce()
	got, err := execute(t, conn, "")
	require.NoError(t, err)
	require.Equal(t, "100000", got)
	r.await("the keeper pauses", r.cluster.isPaused.Load)
}

// A client decodes rows by the description that it has cached, so a statement must not return other columns after a move.
func testStaleStatements(t *testing.T, r *rig) {
	conn := r.open()
	names := []string{"before", "during", "dropped"}
	for _, name := range names {
		run(t, conn, "CREATE TABLE "+name+" AS SELECT 1 n")
		prepare(t, conn, name, "SELECT * FROM "+name+" WHERE n <> $1")
	}
	run(t, r.admin, "ALTER TABLE before ALTER n TYPE real; DROP TABLE dropped")
	r.pause()
	run(t, r.admin, "ALTER TABLE during ALTER n TYPE real")
	r.promote()
	for range 2 {
		for _, name := range names {
			_, err := execute(t, conn, name, []byte("0"))
			require.Equal(t, "RevalidateCachedQuery", requireCode(t, err, "0A000").Routine, name)
		}
		r.switchover()
	}
	run(t, conn, "DEALLOCATE dropped")
}

func testBoundName(t *testing.T, r *rig) {
	conn := r.open()
	run(t, conn, "CREATE FUNCTION exec(text) RETURNS int LANGUAGE plpgsql AS 'BEGIN EXECUTE $1; RETURN 1; END'")
	prepare(t, conn, "set", "SELECT set_config($2, $1, false)")
	prepare(t, conn, "exec", "SELECT exec($1)")
	for _, name := range []string{"app.a", "app.b"} {
		_, err := execute(t, conn, "set", []byte("1"), []byte(name))
		require.NoError(t, err)
		r.switchover()
	}
	_, err := execute(t, conn, "exec", []byte("SET app.c = 1"))
	require.NoError(t, err)
	r.switchover()
	require.Equal(t, "111", run(t, conn, "SELECT string_agg(current_setting('app.' || n), '') FROM unnest('{a,b,c}'::text[]) n"))
}

func testOpenTransaction(t *testing.T, r *rig) {
	open, other := r.open(), r.open()
	run(t, open, "CREATE TABLE t(n int)")
	run(t, open, "BEGIN; INSERT INTO t VALUES (1)")
	r.announce()
	r.awaitValue("SELECT count(*)"+clientBackends, "1")
	held := runInBackground(t, other, "INSERT INTO t VALUES (2)")
	r.awaitHeld()
	run(t, open, "INSERT INTO t VALUES (3)")
	require.False(t, r.cluster.isPaused.Load())
	run(t, open, "COMMIT")
	r.await("the keeper pauses", r.cluster.isPaused.Load)
	require.Equal(t, "4", run(t, r.admin, "SELECT sum(n) FROM t"))
	r.promote()
	require.NoError(t, <-held)
	require.Equal(t, "6", run(t, open, "SELECT sum(n) FROM t"))
}

// The cutover finds an advisory lock, which the client's next request releases.
func testBriefObstacle(t *testing.T, r *rig) {
	conn := r.open()
	run(t, conn, "SELECT pg_advisory_lock(1)")
	s := r.allSessions()[0]
	_, err := s.claim(t.Context()) // This keeps the request from overtaking the cutover.
	require.NoError(t, err)
	unlocked := runInBackground(t, conn, "SELECT pg_advisory_unlock(1)")
	r.awaitHeld()
	r.announce()
	r.await("the cutover claims the session", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.claims == 2
	})
	s.release()
	r.switchover()
	require.NoError(t, <-unlocked)
	require.NotEqual(t, fmt.Sprint(conn.PID()), run(t, conn, "SELECT pg_backend_pid()"))
}

// The client always has requests in flight, so the session is idle only if the keeper holds them.
func testEndlessPipeline(t *testing.T, r *rig) {
	conn := r.open()
	frontend, sent, received := conn.Frontend(), 0, 0
	require.NoError(t, conn.Conn().SetDeadline(time.Now().Add(patience)))
	advance := func() {
		for ; sent < received+5; sent++ {
			frontend.Send(&pgproto3.Parse{Query: fmt.Sprint("SELECT ", sent, ", pg_sleep(0.001)")})
			frontend.Send(&pgproto3.Bind{})
			frontend.Send(&pgproto3.Execute{})
			frontend.Send(&pgproto3.Sync{})
		}
		assert.NoError(t, frontend.Flush())
		message, err := frontend.Receive()
		assert.NoError(t, err)
		if row, ok := message.(*pgproto3.DataRow); ok {
			assert.Equal(t, fmt.Sprint(received), string(row.Values[0]))
			received++
		}
		_, isError := message.(*pgproto3.ErrorResponse)
		assert.False(t, isError, "%v", message)
	}
	during(t, func() {
		for range 5 {
			r.switchover()
			r.awaitValue("SELECT count(*)"+clientBackends+" AND query LIKE '%pg_sleep%'", "1")
		}
	}, advance)
}

// during calls each step in a loop of its own while f runs.
func during(t *testing.T, f func(), steps ...func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	defer running.Wait()
	defer close(done)
	for _, step := range steps {
		running.Go(func() {
			for !t.Failed() {
				select {
				case <-done:
					return
				default:
					step()
				}
			}
		})
	}
	f()
}

// libpq sends a Sync that the server ignores during the COPY.
func testExtendedCopy(t *testing.T, r *rig) {
	conn := r.open()
	run(t, conn, "CREATE TABLE t(n int)")
	frontend := conn.Frontend()
	exchange := func(last pgproto3.BackendMessage, messages ...pgproto3.FrontendMessage) {
		for _, m := range messages {
			frontend.Send(m)
		}
		require.NoError(t, frontend.Flush())
		for {
			m, err := frontend.Receive()
			require.NoError(t, err)
			if fmt.Sprintf("%T", m) == fmt.Sprintf("%T", last) {
				return
			}
		}
	}
	exchange(&pgproto3.CopyInResponse{}, &pgproto3.Parse{Query: "COPY t FROM STDIN"}, &pgproto3.Bind{}, &pgproto3.Execute{}, &pgproto3.Sync{})
	r.announce()
	exchange(&pgproto3.ReadyForQuery{}, &pgproto3.CopyData{Data: []byte("7\n")}, &pgproto3.CopyDone{}, &pgproto3.Sync{})
	r.switchover()
	require.Equal(t, "7", run(t, conn, "TABLE t"))
}

// A client that ends its session during a cutover has lost nothing.
func testLeavingClient(t *testing.T, r *rig) {
	terminates, closes := r.open(), r.open()
	run(t, terminates, "BEGIN")
	run(t, closes, "BEGIN")
	r.announce()
	r.await("the cutover waits for both", func() bool {
		return !slices.ContainsFunc(r.allSessions(), func(s *session) bool {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.claims == 0
		})
	})
	_, err := terminates.Conn().Write(encode(&pgproto3.Terminate{}))
	require.NoError(t, err)
	require.NoError(t, closes.Conn().Close())
	r.await("the sessions have ended", func() bool { return len(r.allSessions()) == 0 })
	require.NotContains(t, r.log.String(), string(busy))
}

func testLockedOutRole(t *testing.T, r *rig) {
	for i, lockOut := range []string{"ALTER ROLE %s NOLOGIN", "ALTER ROLE %s PASSWORD 'other'", "ALTER ROLE %s VALID UNTIL '2000-01-01'",
		"REVOKE reader FROM %s"} {
		role := fmt.Sprint("leaver", i)
		run(t, r.admin, "CREATE USER "+role+" PASSWORD 'secret' IN ROLE reader")
		conn := r.open("user=" + role)
		run(t, conn, "SET ROLE reader")
		run(t, r.admin, fmt.Sprintf(lockOut, role))
		r.switchover()
		_, err := try(t, conn, "SELECT 1")
		requireCode(t, err, adminShutdown)
	}
}

func testFailover(t *testing.T, r *rig) {
	disconnected := r.open()
	r.switchover()
	idle, running := r.open(), r.open()
	result := runInBackground(t, running, "SELECT pg_sleep(600)")
	r.awaitValue("SELECT count(*)"+clientBackends+" AND wait_event = 'PgSleep'", "1")
	r.promote()
	requireTerminated(t, disconnected)
	requireTerminated(t, idle)
	var pgErr *pgconn.PgError
	err := <-result
	require.Error(t, err)
	require.NotErrorAs(t, err, &pgErr, "a driver could take an error message for a reason to repeat the statement")
	require.Equal(t, "1", run(t, r.open(), "SELECT 1"))
}

func testPreparation(t *testing.T, r *rig) {
	idle, inTransaction := r.open(), r.open()
	run(t, idle, "SET app.tenant = acme")
	run(t, inTransaction, "BEGIN")
	r.awaitValue("SELECT bool_and(now() - state_change > '1.1 s')"+clientBackends, "t")
	r.cluster.change(func(t *proxy.Topology) { t.Preparing = true })
	r.await("the keeper has prepared", r.cluster.isPrepared.Load)
	r.awaitValue("SELECT string_agg(pid::text, ' ')"+clientBackends, fmt.Sprint(inTransaction.PID()))
	require.Equal(t, "acme", run(t, idle, "SHOW app.tenant"), "the old primary still serves")
}

// A busy session logs in to the candidate beforehand. It must not use that backend too early, and a failover must end it like any other.
func testSpare(t *testing.T, r *rig) {
	conn := r.open()
	prepare := func() (sparePID string) {
		run(t, conn, "BEGIN; SET app.tenant = acme")
		r.cluster.change(func(t *proxy.Topology) {
			t.Preparing, t.Candidate = true, proxy.Server{Name: fmt.Sprint("pg", r.leaders+1), Address: t.Primary.Address}
		})
		r.await("the keeper has prepared", r.cluster.isPrepared.Load)
		own := run(t, conn, "COMMIT; SELECT pg_backend_pid()")
		return run(t, r.admin, "SELECT pid"+clientBackends+" AND pid <> "+own+" ORDER BY backend_start")
	}
	sparePID := prepare()
	r.pause()
	r.resume()
	require.NotEqual(t, sparePID, run(t, conn, "SELECT pg_backend_pid()"), "the cutover was called off")

	sparePID = prepare()
	r.pause()
	r.promote()
	require.Equal(t, sparePID+"|acme", run(t, conn, "SELECT pg_backend_pid(), current_setting('app.tenant')"))
	requireCancelable(t, r, conn)

	prepare()
	r.switchover() // This ends the spare too.
	require.Equal(t, "acme", run(t, conn, "SHOW app.tenant"))

	prepare()
	r.pause()
	r.promote()
	run(t, conn, "SELECT 1")
	r.promote()
	requireTerminated(t, conn)
	r.awaitValue("SELECT count(*)"+clientBackends, "0")
}

// A literal was interpreted when its statement was prepared, and would be interpreted differently now.
func testChangedLiterals(t *testing.T, r *rig) {
	conn := r.open()
	run(t, conn, "SET TimeZone = UTC")
	prepare(t, conn, "time", "SELECT extract(epoch FROM '1970-01-01'::timestamptz)::int")
	prepare(t, conn, "word", "SELECT 'word'")
	r.switchover()
	got, err := execute(t, conn, "time")
	require.NoError(t, err)
	require.Equal(t, "0", got)
	run(t, conn, "SET TimeZone = 'Asia/Tokyo'")
	r.switchover()
	_, err = execute(t, conn, "time")
	requireCode(t, err, "0A000")
	_, err = execute(t, conn, "word")
	require.NoError(t, err)
}

func testDefaultAddedMeanwhile(t *testing.T, r *rig) {
	conn := r.open()
	r.switchover()
	run(t, r.admin, "ALTER ROLE app IN DATABASE "+r.database+" SET search_path = other")
	_, err := try(t, conn, "SHOW search_path")
	requireCode(t, err, adminShutdown)
}

func testReplacedDatabase(t *testing.T, r *rig) {
	run(t, r.admin, "CREATE DATABASE replaced")
	conn := r.open("dbname=replaced")
	r.switchover()
	run(t, r.admin, "DROP DATABASE replaced")
	run(t, r.admin, "CREATE DATABASE replaced")
	_, err := try(t, conn, "SELECT 1")
	requireCode(t, err, adminShutdown)
}

// Reading the state must not make a session wait for a table that it does not use at present.
func testLockedTable(t *testing.T, r *rig) {
	conn := r.open()
	run(t, conn, "CREATE TABLE t AS SELECT 1")
	prepare(t, conn, "q", "TABLE t")
	run(t, r.admin, "BEGIN; LOCK t")
	require.Equal(t, map[sessionstate.Obstacle]int{sessionstate.Unreadable: 1}, r.surveySessions().Unmovable)
	require.Equal(t, "1", run(t, conn, "SELECT 1"))
	r.announce()
	run(t, r.admin, "COMMIT")
	r.switchover()
	got, err := execute(t, conn, "q")
	require.NoError(t, err)
	require.Equal(t, "1", got)
}

// Cutovers, preparations, surveys and logins overlap in every order. Each acknowledged insert must exist once, under its own tenant.
func testExactlyOnce(t *testing.T, r *rig) {
	run(t, r.open(), "CREATE TABLE t(client int, n int, tenant int DEFAULT current_setting('app.tenant')::int)")
	acknowledged := make([]int, 6)
	steps := []func(){func() { r.surveySessions() }, func() {
		if conn, err := pgconn.Connect(t.Context(), r.connString(r.kept, "")); assert.NoError(t, err) {
			_, err = try(t, conn, "SELECT 1")
			assert.NoError(t, err)
			_ = conn.Close(t.Context())
		}
	}}
	for client := range acknowledged {
		conn := r.open()
		run(t, conn, fmt.Sprint("SET app.tenant = ", client))
		steps = append(steps, func() {
			insert := fmt.Sprintf("INSERT INTO t VALUES (%d, %d)", client, acknowledged[client])
			for _, sql := range [][]string{{insert}, {"BEGIN", insert, "COMMIT"}}[client%2] {
				_, err := try(t, conn, sql)
				assert.NoError(t, err)
			}
			acknowledged[client]++
		})
	}
	during(t, func() {
		for i := range 20 {
			r.cluster.change(func(t *proxy.Topology) { t.Preparing = true })
			if i%2 == 0 {
				r.awaitValue("SELECT count(*) > "+run(t, r.admin, "SELECT count(*) FROM t")+" + 20 FROM t", "t")
			}
			r.switchover()
		}
	}, steps...)
	for client, n := range acknowledged {
		require.Equal(t, fmt.Sprint(n, "|", n), run(t, r.admin,
			fmt.Sprint("SELECT count(*), count(DISTINCT n) FILTER (WHERE tenant = client) FROM t WHERE client = ", client)))
	}
}

// The client learns of a parameter that differs on the new backend, as server_version does after an upgrade, and of no other.
func testParameterStatus(t *testing.T, r *rig) {
	run(t, r.admin, "CREATE USER promoted PASSWORD 'secret'")
	conn := r.open("user=promoted")
	run(t, conn, "SET TimeZone = 'Asia/Tokyo'")
	run(t, r.admin, "ALTER USER promoted SUPERUSER")
	r.switchover()
	run(t, conn, "SELECT 1")
	require.Equal(t, "on", conn.ParameterStatus("is_superuser"))
	require.Equal(t, "Asia/Tokyo", conn.ParameterStatus("TimeZone"))
}
