//go:build linux

package sessions

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestKeptSessions is the short form of TestPrivilegedApplications, with the drivers that need only PostgreSQL.
//
//make:ci
func TestKeptSessions(t *testing.T) {
	b := newLoopbackTestbed(t)
	app := b.apps[0]
	withoutTLS := endpoint{app.Host, app.PGPort, "disable"}
	b.run(t, "Switchover", func(t *testing.T) {
		l := b.startLoad(t, (*application).kept)
		// A local client that does not ask for TLS is kept at the other address too.
		l.startProgram(app, b.driversNamed("tenants")[0], withoutTLS)
		l.awaitWarmUp()
		b.switchover()
		l.finishUndisturbed()
	})
	b.run(t, "NoLeakAtKeptAddress", func(t *testing.T) { b.testNoLeak(t, app.kept(driver{})) })
	b.run(t, "NoLeakWithoutTLS", func(t *testing.T) { b.testNoLeak(t, withoutTLS) })
	b.run(t, "Unmovable", b.testUnmovable)
}

// testUnmovable checks that the proxy's status predicts which sessions a switchover closes, and that the switchover counts them.
func (b *testbed) testUnmovable(t *testing.T) {
	app := b.apps[0]
	open := func(sql string) *pgx.Conn {
		conn, err := app.connect(t, app.kept(driver{}))
		require.NoError(t, err)
		_, err = conn.Exec(t.Context(), sql)
		require.NoError(t, err)
		return conn
	}
	movable, listening := open("SET app.tenant = 'acme'"), open("LISTEN news")
	var status struct {
		Movable   int
		Unmovable map[string]int
	}
	// The sessions of earlier subtests may still be closing.
	isSettled := initrig.Await(func() bool {
		out := app.Run("proxy", "status", "--format=json", "--address", fmt.Sprintf("%s:%d", app.Host, app.keptPort))
		require.NoError(t, json.Unmarshal([]byte(out), &status))
		return status.Movable == 1
	})
	require.True(t, isSettled, "%+v", status)
	assert.Equal(t, []int{1}, slices.Collect(maps.Values(status.Unmovable)))

	output := b.switchover()
	assert.Contains(t, output, "will be closed unless a proxy moves them")
	assert.Contains(t, output, "had not moved 1 of its sessions")
	assert.NoError(t, commit(t, movable))
	ctx, cancel := context.WithTimeout(t.Context(), initrig.Timeout)
	defer cancel()
	_, err := listening.WaitForNotification(ctx)
	var pgErr *pgconn.PgError
	require.ErrorAs(t, err, &pgErr)
	assert.Equal(t, "57P01", pgErr.Code)
	// This also shows that finishUndisturbed would notice a closed session.
	assert.True(t, initrig.Await(func() bool { return len(b.closedSessions()) > 0 }), "the proxy logs the closed session")
}

// testNoLeak checks that what one client has set never reaches the next one, as it would through a transaction pool.
func (b *testbed) testNoLeak(t *testing.T, e endpoint) {
	run := func(name string, args ...string) string {
		t.Helper()
		p := b.apps[0].startProcess(t, name, withEnv(exec.Command(filepath.Join(b.c.BinDir, name), args...), e.environment()...))
		p.awaitExit(t)
		require.True(t, p.cmd.ProcessState.Success(), "%s %q", name, args)
		return strings.TrimSpace(p.read("stdout"))
	}
	psql := func(args ...string) string {
		t.Helper()
		return run("psql", append([]string{"--no-psqlrc", "--no-align", "--tuples-only", "--quiet", "--set=ON_ERROR_STOP=1"}, args...)...)
	}

	const tenants = "SELECT DISTINCT tenant FROM documents"
	require.Equal(t, "acme", psql("-c", "SET app.tenant = 'acme'", "-c", "INSERT INTO documents VALUES ('acme', 1) ON CONFLICT DO NOTHING",
		"-c", tenants))
	assert.Empty(t, psql("-c", tenants), "what a client without a tenant reads")

	// Both pg_dump and its output clear search_path.
	const author = "SELECT code FROM authors WHERE id = 1"
	dump := filepath.Join(t.TempDir(), "dump.sql")
	run("pg_dump", "--clean", "--table=books", "--file", dump)
	assert.Equal(t, "1001", psql("-c", author), "after pg_dump")
	psql("--file", dump)
	assert.Equal(t, "1001", psql("-c", author), "after the dump was loaded")
	assert.Equal(t, "100", psql("-c", "SELECT count(*) FROM books"))
}
