//go:build linux

package local

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// After a reboot, any process or thread of the same user can have the PID that the lock files of a killed server name.
//
//make:ci
func TestRejoinWithReusedPID(t *testing.T) {
	major := postgrestest.NewestVersion()
	unrelated := exec.CommandContext(t.Context(), "sleep", "3600")
	require.NoError(t, unrelated.Start())
	t.Cleanup(func() { _ = unrelated.Wait() })
	reusePID := func(path string) {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		_, rest, _ := strings.Cut(string(text), "\n")
		require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, "%d\n%s", unrelated.Process.Pid, rest), 0o600))
	}

	a, sockets := newRig(t, major, nil), t.TempDir()
	settings := with(with(a.settings(), "unix_socket_directories", sockets), "wal_keep_size", "64MB")
	a.must(a.Initdb(t.Context(), nil))
	a.start(postgres.RolePrimary, settings, postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	b := newRig(t, major, nil).follow(a)
	b.must(b.Promote(t.Context(), "", 0))
	a.sql("CREATE TABLE public.diverged ()")
	a.proc.Kill()
	reusePID(a.dir.Join("postmaster.pid"))
	reusePID(filepath.Join(sockets, fmt.Sprintf(".s.PGSQL.%d.lock", a.port)))

	require.NoError(t, a.Rewind(t.Context(), b.source(), nil))
	require.NoFileExists(t, a.dir.Join("postmaster.pid"), "only the socket's lock file is left, as after a clone")
	a.start(postgres.RoleReplica, settings, b.asUpstream())
	a.waitRows(b)
}

// A power loss can leave a lock file empty, cut off, or filled with zeros or with another file's data.
//
//make:ci
func TestStartWithDamagedLockFiles(t *testing.T) {
	r, sockets := newRig(t, postgrestest.NewestVersion(), nil), t.TempDir()
	settings := with(r.settings(), "unix_socket_directories", sockets)
	locks := []string{r.dir.Join("postmaster.pid"), filepath.Join(sockets, fmt.Sprintf(".s.PGSQL.%d.lock", r.port))}
	damageLocks := func(content string) {
		for _, path := range locks {
			require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		}
	}
	r.must(r.Initdb(t.Context(), nil))
	r.start(postgres.RolePrimary, settings, postgres.Upstream{})
	for _, content := range []string{"", "\x00\x00\x00", "hello\nworld\n", fmt.Sprint(os.Getpid())} {
		r.proc.Kill()
		damageLocks(content)
		r.start(postgres.RolePrimary, settings, postgres.Upstream{})
	}

	damageLocks("")
	_, err := r.Command(t.Context(), postgres.RolePrimary)
	require.ErrorIs(t, err, pgproc.ErrInvalidPID, "the server is alive")
	for _, path := range locks {
		require.FileExists(t, path)
	}
}

// A temporary file system is empty after a reboot, and in every new Pod.
func TestStartCreatesDirectories(t *testing.T) {
	t.Setenv("MALLOC_ARENA_MAX", "1")
	t.Setenv("PG_MALLOC_ARENA_MAX", "4")
	volatile := filepath.Join(t.TempDir(), "run")
	passFile := filepath.Join(volatile, "secrets", "pgpass")
	r := newRig(t, postgrestest.NewestVersion(), func(c *Config) { c.PGPass = passFile })
	settings := with(r.settings(), "unix_socket_directories", fmt.Sprintf(`%s/a, "%[1]s/b"`, volatile))
	r.must(r.Initdb(t.Context(), nil))
	for range 2 {
		require.NoError(t, os.RemoveAll(volatile))
		r.start(postgres.RoleReplica, settings, postgres.Upstream{Name: "absent", Host: "127.0.0.1", Port: 1})
		require.FileExists(t, passFile)
		for _, dir := range []string{"a", "b"} {
			require.FileExists(t, filepath.Join(volatile, dir, fmt.Sprintf(".s.PGSQL.%d.lock", r.port)))
		}
		r.proc.Kill()
	}
	command, err := r.Command(t.Context(), postgres.RoleReplica)
	require.NoError(t, err)
	require.Contains(t, command.Env, "MALLOC_ARENA_MAX=4")
	require.NotContains(t, command.Env, "MALLOC_ARENA_MAX=1")
}
