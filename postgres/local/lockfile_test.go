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
	b.must(b.Promote(t.Context(), ""))
	a.sql("CREATE TABLE public.diverged ()")
	a.proc.Kill()
	reusePID(a.dir.Join("postmaster.pid"))
	reusePID(filepath.Join(sockets, fmt.Sprintf(".s.PGSQL.%d.lock", a.port)))

	require.NoError(t, a.Rewind(t.Context(), b.source(), nil))
	require.NoFileExists(t, a.dir.Join("postmaster.pid"), "only the socket's lock file is left, as after a clone")
	a.start(postgres.RoleReplica, settings, b.asUpstream())
	a.waitRows(b)
}
