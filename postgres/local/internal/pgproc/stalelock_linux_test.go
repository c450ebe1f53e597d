package pgproc

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// startProcess starts a process with the given name that works in dir and has files open.
func startProcess(t *testing.T, name, dir string, files ...*os.File) (stop func()) {
	sleep, err := exec.LookPath("sleep")
	require.NoError(t, err)
	program := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.Symlink(sleep, program))
	cmd := &exec.Cmd{Path: program, Args: []string{"sleep", "600"}, Dir: dir, ExtraFiles: files}
	require.NoError(t, cmd.Start())
	stop = func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func TestClearStalePIDFile(t *testing.T) {
	data := t.TempDir()
	path := filepath.Join(data, "postmaster.pid")
	clearWith := func(content string) ([]string, error) {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		return ClearStaleLocks(data)
	}
	stop := startProcess(t, "postgres", data)
	_, err := clearWith("")
	require.ErrorIs(t, err, ErrInvalidPID)
	require.FileExists(t, path, "the server may be about to write its PID")
	stop()

	startProcess(t, "bash", data)
	startProcess(t, "postgres", t.TempDir())
	_, err = clearWith("")
	require.NoError(t, err)
	require.NoFileExists(t, path, "neither a shell nor another server holds the lock")

	env, err := clearWith("99999999\n")
	require.NoError(t, err)
	require.Equal(t, []string{"PG_GRANDPARENT_PID=99999999"}, env, "a free PID can be taken before PostgreSQL starts")
	require.FileExists(t, path)

	t.Chdir(data) // This process now counts as the postmaster.
	env, err = clearWith(fmt.Sprintln(os.Getpid()))
	require.NoError(t, err)
	require.Empty(t, env)
	require.FileExists(t, path)
}

// The lock of a socket must remain in force at each stage of its server's start.
func TestClearStaleSocketLock(t *testing.T) {
	data, otherData := t.TempDir(), t.TempDir()
	path := SocketLocks(SocketDirs(data, `@abstract, "."`), "5432")[0]
	isKept := func(content string) bool {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		_, err := ClearStaleLocks(data, path)
		require.NoError(t, err)
		_, err = os.Stat(path)
		return err == nil
	}
	complete := fmt.Sprintf("%d\n%s\n", os.Getpid(), otherData)
	require.False(t, isKept(""))
	require.False(t, isKept(complete), "the PID has been reused")

	file, err := os.Create(path)
	require.NoError(t, err)
	startProcess(t, "postgres", otherData, file)
	require.NoError(t, file.Close())
	require.True(t, isKept(""), "the server has yet to write the file")
	require.NoError(t, os.Remove(path))
	require.True(t, isKept(complete), "the server has yet to listen")

	listener, err := net.Listen("unix", strings.TrimSuffix(path, ".lock"))
	require.NoError(t, err)
	defer func() { _ = listener.Close() }()
	require.True(t, isKept(""), "the socket is in use")
}
