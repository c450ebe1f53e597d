package lifecycle

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/diagnose/check"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestCheckProbes breaks commits, logins and connections in ways that only an attempt reveals. It then checks the cluster
// continuously during DDL and planned operations.
func TestCheckProbes(t *testing.T) {
	c := initrig.New(t)
	members := []*initrig.Member{c.Init("pg1"), c.Join("pg2"), c.Join("pg3")}
	leader := c.AwaitHealthy()
	run := func() (result check.Result) {
		out, _ := leader.Command("check", "--format", "json", "--ignore", "disk_low")
		assert.NoError(t, json.Unmarshal([]byte(out), &result), out)
		return result
	}
	awaitOK := func() {
		t.Helper()
		var result check.Result
		healthy := initrig.Await(func() bool {
			result = run()
			return strings.Contains(result.Text(), "is healthy")
		})
		require.True(t, healthy, result.Text())
	}
	// expect returns the finding with the evidence, which a single check must show exactly once.
	expect := func(severity check.Severity, evidence string) check.Finding {
		t.Helper()
		result := run()
		require.Equal(t, 1, strings.Count(result.Text(), evidence), result.Text())
		require.Equal(t, severity, result.Verdict, result.Text())
		return result.Findings[slices.IndexFunc(result.Findings, func(f check.Finding) bool { return strings.Contains(f.Cause, evidence) })]
	}
	exec := func(conn *pgx.Conn, sql string) {
		t.Helper()
		_, err := conn.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
	var sessions []*pgx.Conn
	for _, m := range members {
		conn, err := m.Connect(t.Context())
		require.NoError(t, err)
		defer conn.Close(t.Context())
		sessions = append(sessions, conn)
	}
	admin := sessions[0]
	// replicate runs a statement and waits until every member has replayed it.
	replicate := func(sql string) {
		exec(admin, sql)
		var lsn string
		require.NoError(t, admin.QueryRow(t.Context(), "SELECT pg_current_wal_lsn()::text").Scan(&lsn))
		for _, m := range members[1:] {
			m.AwaitValue("SELECT (pg_last_wal_replay_lsn() >= '"+lsn+"')::text", "true")
		}
	}
	replicate("CREATE DATABASE shop")
	awaitOK()
	expect(check.OK, "no WAL is archived")

	for _, test := range []struct {
		sql, evidence string
		severity      check.Severity
	}{
		{"ALTER DATABASE shop SET default_transaction_read_only = on", "in a read-only transaction", check.Critical},
		{"ALTER DATABASE shop ALLOW_CONNECTIONS false", "not currently accepting connections", check.Critical},
		{"ALTER DATABASE shop CONNECTION LIMIT 0", "connection limit of 0", check.Critical},
	} {
		replicate(test.sql)
		replicate(strings.Split(expect(test.severity, test.evidence).Remedy, "`")[1])
		awaitOK()
	}

	t.Log("a locale is missing")
	replicate("UPDATE pg_database SET datctype = 'xx_XX' WHERE datname = 'shop'")
	expect(check.Critical, "incompatible with operating system")
	replicate("UPDATE pg_database SET datctype = datcollate WHERE datname = 'shop'")

	t.Log("commits wait for standbys that are streaming")
	replicate("ALTER DATABASE postgres SET synchronous_commit = remote_apply")
	for _, standby := range sessions[1:] {
		exec(standby, "SELECT pg_wal_replay_pause()")
	}
	expect(check.Critical, "the commit timed out")
	expect(check.Critical, "the commit of an earlier check is still waiting") // The guard holds it, so another one would pile up.
	require.NotContains(t, run().Text(), "process_suspended")
	for _, standby := range sessions[1:] {
		exec(standby, "SELECT pg_wal_replay_resume()")
	}
	replicate("ALTER DATABASE postgres RESET synchronous_commit")

	t.Log("logins wait for a lock")
	exec(admin, "BEGIN; ALTER DATABASE shop RENAME TO store")
	expect(check.Critical, "logins wait for a lock")
	expect(check.Critical, "logins wait for a lock")
	leader.AwaitValue("SELECT count(*)::text FROM pg_locks WHERE NOT granted", "1")
	exec(admin, "ROLLBACK")

	t.Log("only the superuser's connections are left")
	exec(admin, "CREATE ROLE app LOGIN PASSWORD 'app'")
	app := admin.Config()
	app.User = "app"
	app.Password = "app"
	var clients []*pgx.Conn
	require.True(t, initrig.Await(func() bool {
		for {
			conn, err := pgx.ConnectConfig(t.Context(), app)
			if err != nil {
				return strings.Contains(run().Text(), "for ordinary users are in use")
			}
			clients = append(clients, conn)
		}
	}))
	for _, conn := range clients {
		require.NoError(t, conn.Close(t.Context()))
	}

	t.Log("the state directory refuses a write")
	stateDir := filepath.Join(members[2].Dir, "data.pgregent")
	require.NoError(t, os.Chmod(stateDir, 0o500))
	require.Equal(t, "pg3", expect(check.Critical, "a write to the state directory").Member)
	require.NoError(t, os.Chmod(stateDir, 0o700))
	awaitOK()

	t.Log("DDL and planned operations are no alarm")
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	for range 2 {
		wg.Go(func() {
			for ctx.Err() == nil {
				result := run()
				assert.Equal(t, check.OK, result.Verdict, result.Text())
			}
		})
	}
	for range 8 {
		exec(admin, "CREATE DATABASE copy TEMPLATE shop")
		exec(admin, "ALTER DATABASE copy RENAME TO renamed")
		exec(admin, "DROP DATABASE renamed")
	}
	for _, command := range []string{
		"switchover --candidate pg2", "restart main pg2", "restart main pg3", "switchover --candidate pg1", "restart main --rolling",
	} {
		t.Log(command)
		leader.Run(append(strings.Fields(command), "--force")...)
		awaitOK()
	}
	stop()
	wg.Wait()

	for i := range 50 {
		c.Exec(fmt.Sprintf("CREATE DATABASE d%d", i))
	}
	awaitOK()
	began := time.Now()
	expect(check.OK, "no WAL is archived")
	t.Logf("a check of 50 databases took %v", time.Since(began))
}
