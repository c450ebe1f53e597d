package lifecycle

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// libraryChange runs PostgreSQL 15 with the system's glibc, and restarts members with that of a later Debian release.
type libraryChange struct {
	*initrig.Cluster
	t       *testing.T
	binDirs map[*initrig.Member]string
	donor   string // a program that uses the later glibc
}

// newLibraryChange creates a cluster of the named members, with the collation xx from glibc.
func newLibraryChange(t *testing.T, names ...string) libraryChange {
	donor := os.Getenv("PGREGENT_PG17")
	if donor == "" {
		pgtest.SkipOrFail(t, "the glibc of a later Debian release is needed: set PGREGENT_PG17")
	}
	c := libraryChange{Cluster: initrig.New(t), t: t, binDirs: map[*initrig.Member]string{}, donor: filepath.Join(donor, "postgres")}
	locales := filepath.Join(c.RootDir, "locales")
	require.NoError(t, os.CopyFS(filepath.Join(locales, "xx_XX.utf8"), os.DirFS("/usr/lib/locale/C.utf8")))
	t.Setenv("LOCPATH", locales)
	release := c.BinDir
	for i, name := range names {
		m := c.NewMember(name)
		c.BinDir = m.InstallRelease(release)
		c.binDirs[m] = c.BinDir
		if i == 0 {
			m.Init()
		} else {
			m.StartJoin()
			m.AwaitReady()
		}
	}
	c.AwaitHealthy()
	c.Exec("CREATE COLLATION xx (LOCALE = 'xx_XX.utf8')")
	return c
}

const createTextIndex = "CREATE TABLE names (name text COLLATE xx PRIMARY KEY)"

// upgrade restarts a member with the later glibc.
func (c libraryChange) upgrade(m *initrig.Member) {
	patchelf := func(args ...string) string {
		out, err := exec.CommandContext(c.t.Context(), "patchelf", args...).CombinedOutput()
		require.NoError(c.t, err, "%s", out)
		return strings.TrimSpace(string(out))
	}
	if m.Running() {
		m.Stop()
	}
	patchelf("--set-interpreter", patchelf("--print-interpreter", c.donor), "--force-rpath", "--set-rpath", patchelf("--print-rpath", c.donor),
		filepath.Join(c.binDirs[m], "postgres"))
	m.Start()
}

// passes reports whether a health check responds with 200.
func (c libraryChange) passes(m *initrig.Member, path string) bool {
	roots, err := rest.LoadCertPool("ca", m.PKIFile("ca.crt"))
	require.NoError(c.t, err)
	client := http.Client{Timeout: initrig.Timeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
	response, err := client.Get(fmt.Sprintf("https://%s:%d%s", m.Host, m.APIPort, path))
	if err != nil {
		return false
	}
	_ = response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// awaitMismatch waits until a member reports the mismatch, and checks that it passes no health check for clients until then.
func (c libraryChange) awaitMismatch(m *initrig.Member) {
	c.t.Helper()
	require.True(c.t, initrig.Await(func() bool {
		require.False(c.t, c.passes(m, "/read-only") || c.passes(m, "/replica"), "%s gets reads", m.Name)
		return c.passes(m, "/health") && strings.Contains(m.Log(), "collation_version_differs")
	}))
}

// TestOperatingSystemUpgrade follows "Upgrade the operating system" in docs/tasks/rolling-restart.md, with a failover halfway.
func TestOperatingSystemUpgrade(t *testing.T) {
	c := newLibraryChange(t, "pg1", "pg2", "pg3")
	pg1, pg2, pg3 := c.Members[0], c.Members[1], c.Members[2]
	c.Exec(createTextIndex)
	pg2.AwaitValue("SELECT count(*) FROM names", "0")
	c.upgrade(pg2) // Its name would win a tie with pg3.
	c.awaitMismatch(pg2)
	c.AwaitHealthy()
	require.True(t, c.passes(pg3, "/replica"))
	require.Equal(t, "pg2", awaitFinding(pg1, "collation_version_differs").Member)
	require.Equal(t, "pg3", checkResult(pg1).Failover.Candidate)
	for _, request := range []string{"switchover --allow-degraded", "failover"} {
		out, err := pg1.Command(strings.Fields(request + " --candidate pg2 --force")...)
		require.Error(t, err, out)
		require.Contains(t, out+err.Error(), "--candidate pg2 --allow-collation-change")
	}

	t.Log("a failover keeps a commit that only the upgraded member has acknowledged")
	c.Exec("SELECT pg_switch_wal()") // A transfer does not cross segments.
	c.Exec("INSERT INTO names VALUES ('a')")
	pg3.AwaitValue("SELECT count(*) FROM names", "1")
	var sender int
	_, err := fmt.Sscan(selectText(pg1, "pid::text FROM pg_stat_replication WHERE application_name = 'pg3'"), &sender)
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(sender, syscall.SIGSTOP))
	c.Exec("INSERT INTO names VALUES ('b')")
	pg1.Kill()
	require.Same(t, pg3, c.AwaitHealthy())
	pg3.AwaitValue("SELECT count(*) FROM names", "2")

	t.Log("the upgrade is finished")
	c.upgrade(pg1)
	c.AwaitHealthy()
	require.True(t, initrig.Await(func() bool { return !checkResult(pg3).Failover.Possible }))
	out, _ := pg3.Command("switchover", "--candidate", "pg2", "--allow-collation-change", "--force") // Its result reports the stale catalog.
	require.Same(t, pg2, c.AwaitHealthy(), out)
	require.True(t, initrig.Await(func() bool { return c.passes(pg1, "/replica") && !c.passes(pg3, "/replica") }))
	require.NoError(t, runShell(pg2, "psql -X -v ON_ERROR_STOP=1", awaitFinding(pg2, "collation_version_stale").Action.Object))
	c.upgrade(pg3)
	c.AwaitHealthy()
	require.True(t, initrig.Await(func() bool { return !strings.Contains(checkResult(pg2).Text(), "collation_version") }))
	require.True(t, c.passes(pg3, "/replica"))
}

// TestPrimaryReturnsWithAnotherCollationLibrary checks that the only member accepts no writes until an operator accepts the change.
func TestPrimaryReturnsWithAnotherCollationLibrary(t *testing.T) {
	c := newLibraryChange(t, "pg1")
	pg1 := c.Members[0]
	c.Exec(createTextIndex + "; CREATE ROLE app LOGIN PASSWORD 'app'; GRANT ALL ON names TO app")
	c.upgrade(pg1)
	require.True(t, initrig.Await(func() bool { // An application reconnects as fast as it can.
		for range 100 {
			conn, err := pgx.Connect(t.Context(), fmt.Sprintf("host=%s port=%d user=app password=app dbname=postgres", pg1.Host, pg1.PGPort))
			if err == nil {
				defer func() { _ = conn.Close(t.Context()) }()
				_, err = conn.Exec(t.Context(), "INSERT INTO names VALUES ('a')")
				require.Error(t, err, "the application has written")
				return true
			}
		}
		return false
	}))
	c.awaitMismatch(pg1)
	pg1.AwaitValue("SELECT pg_is_in_recovery()::text", "true")
	out, _ := pg1.Command("failover", "--candidate", "pg1", "--allow-collation-change", "--force")
	require.Same(t, pg1, c.AwaitHealthy(), out)
	c.Exec("REINDEX DATABASE postgres")
	require.True(t, initrig.Await(func() bool { return c.passes(pg1, "/primary") }))
}

// TestUnusedCollationLibrary checks that a library on which no index depends restricts nothing.
func TestUnusedCollationLibrary(t *testing.T) {
	c := newLibraryChange(t, "pg1", "pg2")
	pg1, pg2 := c.Members[0], c.Members[1]
	c.Exec(`CREATE TABLE names (name text COLLATE "C" PRIMARY KEY, other text COLLATE xx)`)
	pg2.AwaitValue("SELECT count(*) FROM names", "0")
	c.upgrade(pg2)
	c.AwaitHealthy()
	require.True(t, initrig.Await(func() bool { return c.passes(pg2, "/replica") }))
	out, _ := pg1.Command("switchover", "--candidate", "pg2", "--force")
	require.Same(t, pg2, c.AwaitHealthy(), out)
}

// TestInitUsesBuiltinLocale checks that a new cluster depends on no collation library from PostgreSQL 17.
func TestInitUsesBuiltinLocale(t *testing.T) {
	c := initrig.New(t)
	c.BinDir = postgrestest.BinDir(t, "17")
	require.Equal(t, "b", selectText(c.Init("pg1"), "datlocprovider::text FROM pg_database WHERE datname = 'template1'"))
}
