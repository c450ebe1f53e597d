package pgproc

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The lock files of a running server, and those of another data directory, must remain in force.
func TestStaleLockEnv(t *testing.T) {
	data := t.TempDir()
	socket := SocketLocks(`@abstract, "`+t.TempDir()+`"`, "5432")[0]
	lock := func(path, dataDir string) {
		require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, "%d\n%s\n", os.Getpid(), dataDir), 0o600))
	}
	require.Empty(t, StaleLockEnv(data, socket), "no lock file")
	lock(socket, t.TempDir())
	require.Empty(t, StaleLockEnv(data, socket), "another server's socket")
	lock(socket, data)
	listener, err := net.Listen("unix", strings.TrimSuffix(socket, ".lock"))
	require.NoError(t, err)
	require.Empty(t, StaleLockEnv(data, socket), "the socket is in use")
	require.NoError(t, listener.Close())
	require.Equal(t, []string{fmt.Sprint("PG_GRANDPARENT_PID=", os.Getpid())}, StaleLockEnv(data, socket))

	t.Chdir(data) // This process now counts as the postmaster.
	require.Empty(t, StaleLockEnv(data, socket), "postmaster.pid was deleted")
	lock("postmaster.pid", data)
	require.Empty(t, StaleLockEnv(data, socket))

	require.NoError(t, os.WriteFile("postmaster.pid", []byte("99999999\n"), 0o600))
	require.Equal(t, []string{"PG_GRANDPARENT_PID=99999999"}, StaleLockEnv(data), "a free PID can be taken before PostgreSQL starts")
}
