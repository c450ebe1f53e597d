package lifecycle

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// runClient runs a client program on a member's Unix socket, as the DBA does, and returns its standard output.
func runClient(t *testing.T, m *initrig.Member, input, program string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), initrig.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(m.Cluster.BinDir, program), args...)
	cmd.Env = []string{"PGHOST=" + m.Dir, "PGPORT=" + strconv.Itoa(m.PGPort), "PGUSER=postgres", "PGDATABASE=postgres",
		"PGOPTIONS=-c statement_timeout=0 -c default_transaction_read_only=off -c role=none"}
	cmd.Stdin = strings.NewReader(input)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, stderr.String())
	return string(out)
}

// hostileEnvironment returns variables and a home directory with which no libpq program could connect to a member.
func hostileEnvironment(t *testing.T) []string {
	home := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(home, ".postgresql"), 0o700))
	for name, content := range map[string]string{
		".pgpass": "*:*:*:*:wrong", ".psqlrc": `\quit`,
		".postgresql/postgresql.crt": "damaged", ".postgresql/postgresql.key": "damaged", ".postgresql/root.crt": "damaged",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(home, name), []byte(content+"\n"), 0o600))
	}
	return []string{
		"HOME=" + home, "PATH=/nonexistent", "TMPDIR=/nonexistent", "TZ=Pacific/Chatham", "LANGUAGE=de",
		"HTTP_PROXY=http://127.0.0.1:1", "HTTPS_PROXY=http://127.0.0.1:1", "ALL_PROXY=http://127.0.0.1:1",
		"PGHOST=elsewhere.invalid", "PGHOSTADDR=127.0.0.99", "PGPORT=1", "PGUSER=nobody", "PGPASSWORD=wrong", "PGDATABASE=missing",
		"PGDATA=/nonexistent", "PGSERVICE=missing", "PGSERVICEFILE=/nonexistent", "PGPASSFILE=/nonexistent", "PGAPPNAME=other",
		"PGOPTIONS=-c statement_timeout=1", "PGTARGETSESSIONATTRS=read-only", "PGCONNECT_TIMEOUT=soon", "PGREQUIREAUTH=gss",
		"PGSSLMODE=disable", "PGSSLROOTCERT=/nonexistent", "PGSSLCERTMODE=require", "PGCHANNELBINDING=require",
		"PGGSSENCMODE=require", "PGREQUIREPEER=nobody", "PGTZ=Nowhere", "PGDATESTYLE=German", "PGCLIENTENCODING=SJIS",
	}
}

// TestImportOfAnotherCluster loads a dump whose roles have the members' names but other passwords, and then needs every
// account. The members run in an environment that would break any connection that depended on it.
func TestImportOfAnotherCluster(t *testing.T) {
	other := initrig.New(t).Init("other")
	runClient(t, other, "CREATE ROLE app LOGIN; CREATE TABLE imported AS SELECT 1 AS n", "psql", "-X")
	dump := runClient(t, other, "", "pg_dumpall")
	other.Kill()

	defer syscall.Umask(syscall.Umask(0))
	c := initrig.New(t)
	c.Env = hostileEnvironment(t)
	pg1 := c.Init("pg1", "--set", "loop_wait=1")
	pg2 := c.Join("pg2")
	pg1.Run("edit-config", "--force", "--set", "synchronous_mode_strict=true")
	c.AwaitHealthy()
	c.Exec("CREATE ROLE dba LOGIN SUPERUSER PASSWORD '" + pg1.Password("superuser") + "'")
	c.Superuser = "dba"

	runClient(t, pg1, dump, "psql", "-X")
	runClient(t, pg1, `ALTER ROLE postgres VALID UNTIL 'yesterday'; ALTER ROLE postgres SET role = app;
		ALTER ROLE postgres SET statement_timeout = 1; ALTER ROLE postgres SET default_transaction_read_only = on;
		ALTER ROLE postgres SET search_path = nowhere; ALTER ROLE rewinder SET statement_timeout = 1;
		REVOKE CONNECT ON DATABASE postgres FROM PUBLIC, rewinder`, "psql", "-X", "-v", "ON_ERROR_STOP=1")

	t.Log("a commit waits for a standby that is locked out")
	runClient(t, pg1, `ALTER ROLE replicator NOLOGIN; SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_replication;
		INSERT INTO public.imported VALUES (2)`, "psql", "-X", "-v", "ON_ERROR_STOP=1")

	t.Log("a member joins, and the parameters of all can be read")
	pg3 := c.Join("pg3")
	c.AwaitHealthy()
	// Only the server knows that 1000 is the value in effect.
	require.NotContains(t, pg3.Run("config", "diff", "-p", "max_files_per_process=1000"), "restart")
	require.Contains(t, pg3.Run("config", "diff", "-p", "max_files_per_process=999"), "restart")

	t.Log("the leader is lost with WAL that no standby has")
	pg2.AwaitValue("SELECT has_database_privilege('rewinder', 'postgres', 'CONNECT')::text", "true")
	c.Exec("SELECT pg_switch_wal()")
	for sender := range strings.FieldsSeq(runClient(t, pg1, "SELECT pid FROM pg_stat_replication", "psql", "-XAt")) {
		pid, err := strconv.Atoi(sender)
		require.NoError(t, err)
		require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	}
	c.Exec("SET synchronous_commit = local; INSERT INTO imported VALUES (-1)")
	pg1.Kill()
	c.Exec("INSERT INTO imported VALUES (3)")
	pg1.Start()
	pg1.AwaitValue("SELECT string_agg(n::text, ' ' ORDER BY n) FROM imported", "1 2 3")
	require.Contains(t, pg1.Log(), "rewind")
	runClient(t, c.AwaitHealthy(), "ALTER ROLE postgres RESET ALL", "psql", "-X")
	awaitCheckOK(pg1)
}
