package lifecycle

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestMembersAreCompared makes the members of one cluster differ in several ways, and mends each difference.
func TestMembersAreCompared(t *testing.T) {
	c := initrig.New(t)
	locales := filepath.Join(c.RootDir, "locales")
	require.NoError(t, os.CopyFS(filepath.Join(locales, "xx_XX.utf8"), os.DirFS("/usr/lib/locale/C.utf8")))
	t.Setenv("LOCPATH", locales)
	pg1 := c.Init("pg1", "--set", "postgresql.parameters.archive_mode=on", "--set", "ttl=30", "--set", "retry_timeout=10")
	pg3 := c.Join("pg3")
	t.Setenv("LOCPATH", "")
	pg2 := c.Join("pg2") // It lacks the locale, and its name wins a tie with pg3.
	c.AwaitHealthy()

	await := func(command, pattern string, present bool) (out string) {
		t.Helper()
		ok := initrig.Await(func() bool {
			out, _ = pg1.Command(strings.Fields(command)...)
			isComplete := strings.Contains(out, "pg2") && !strings.Contains(out, "not_compared")
			return isComplete && regexp.MustCompile(pattern).MatchString(out) == present
		})
		require.True(t, ok, "%s, present: %v\n%s", pattern, present, out)
		return out
	}
	edit := func(m *initrig.Member, old, replacement string) {
		text, err := os.ReadFile(m.Config)
		require.NoError(t, err)
		require.Contains(t, string(text), old)
		require.NoError(t, os.WriteFile(m.Config, []byte(strings.Replace(string(text), old, replacement, 1)), 0o600))
		pg1.Run("reload", "--force")
	}
	const check, anyDifference = "check --format json", "_differ|worse_than_leader|alter_system"
	await(check, anyDifference, false)

	t.Log("a standby notices by itself that it would not archive, and that this was mended")
	const parameters = "\n  parameters:\n"
	const archiving = parameters + "    archive_command: 'true swordfish'\n"
	edit(pg3, parameters, archiving)
	edit(pg1, parameters, archiving)
	c.Exec("CREATE TABLE t (i int)")
	await("list", `pg2\s+would\s+archive\s+no\s+WAL`, true)
	require.NotContains(t, await(check, "worse_than_leader", true), "swordfish")
	edit(pg2, parameters, archiving)
	await("list", `archive\s+no\s+WAL`, false)

	t.Log("pg_hba")
	const ownRules = "\n  pg_hba: [local all postgres peer, hostssl all all all scram-sha-256, hostssl replication replicator all scram-sha-256]"
	edit(pg2, parameters, ownRules+parameters)
	await(check, "hba_differs", true)
	edit(pg2, ownRules, "")

	t.Log("ALTER SYSTEM")
	c.Exec("ALTER SYSTEM SET max_connections = 200")
	c.Exec("ALTER SYSTEM SET work_mem = '33MB'")
	c.Exec("SELECT pg_reload_conf()")
	await(check, `work_mem is 4MB on pg2 \(default\) and 33MB on pg1 \(ALTER SYSTEM\)`, true)
	require.Equal(t, 1, strings.Count(pg1.Run("config", "diff", "-p", "work_mem=8MB"), "overridden by ALTER SYSTEM"))
	pg1.Run("edit-config", "--force", "-p", "work_mem=8MB")
	out := await(check, "ALTER SYSTEM overrides the value of work_mem", true)
	require.Contains(t, out, "no effect on max_connections")
	require.NotContains(t, out, "restart_pending")
	followRemedy(pg1, remedyCase{code: problemcode.AlterSystemConflict})
	await(check, anyDifference, false)

	t.Log("a missing locale needs --allow-degraded")
	c.Exec("CREATE DATABASE shop TEMPLATE template0 LOCALE 'xx_XX.utf8'")
	pg2.AwaitValue("SELECT count(*) FROM pg_database WHERE datname = 'shop'", "1")
	out, err := pg1.Command("switchover", "--candidate", "pg2", "--force")
	require.Error(t, err, out)
	require.Regexp(t, `(?s)xx_XX.*--allow-degraded`, out+err.Error())
	out, _ = pg1.Command("switchover", "--candidate", "pg2", "--force", "--allow-degraded") // Its result reports the damage.
	require.Contains(t, out, `switched over to "pg2"`)
	require.Same(t, pg2, c.AwaitHealthy())
	pg1.Run("switchover", "--candidate", "pg1", "--force")
	require.Same(t, pg1, c.AwaitHealthy())
	await("list", "xx_XX", true)

	t.Log("a failover promotes the sound standby, with a commit that only the degraded one has acknowledged")
	c.Exec("SELECT pg_switch_wal()") // A transfer does not cross segments.
	c.Exec("INSERT INTO t VALUES (1)")
	pg3.AwaitValue("SELECT count(*) FROM t", "1")
	conn, err := pg1.Connect(t.Context())
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	var sender int
	require.NoError(t, conn.QueryRow(t.Context(), "SELECT pid FROM pg_stat_replication WHERE application_name = 'pg3'").Scan(&sender))
	require.NoError(t, syscall.Kill(sender, syscall.SIGSTOP))
	c.Exec("INSERT INTO t VALUES (2)")
	pg1.Kill()
	require.Equal(t, "pg3", c.AwaitHealthy().Name)
	pg3.AwaitValue("SELECT count(*) FROM t", "2")
	require.Contains(t, pg3.Log(), "received WAL from another member")
}
