//go:build linux

package local

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// scriptServer returns a server for running scripts that fill dir.
func scriptServer(dir string, idle time.Duration) *Server {
	s := &Server{cfg: Config{DataDir: filepath.Join(dir, "data"), StateDir: dir, CopyIdle: idle}, log: slog.New(slog.DiscardHandler)}
	s.cfg.Now = func() time.Duration { return 0 }
	s.programs = programs.New(s.log)
	s.createComponents()
	return s
}

// gone reports whether the process whose PID is in file has exited.
func gone(t *testing.T, file string) bool {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	require.NoError(t, err)
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return syscall.Kill(pid, 0) != nil || strings.Contains(string(stat), ") Z ")
}

// TestScriptOfKilledAgent checks that the children of a killed agent's script, which the kernel does not kill, cannot
// write into the restored data.
func TestScriptOfKilledAgent(t *testing.T) {
	if dir := os.Getenv("SCRIPT_OF_KILLED_AGENT"); dir != "" {
		line := "sh -c 'sleep 600 >/dev/null 2>&1 & echo $! >" + dir + "/left; kill -9 $PPID; wait'"
		_ = scriptServer(dir, 0).cloner.RunUserCommand(t.Context(), line, nil, nil)
		return
	}
	dir := t.TempDir()
	cmd := exec.Command(os.Args[0], "-test.run=^TestScriptOfKilledAgent$")
	cmd.Env = append(os.Environ(), "SCRIPT_OF_KILLED_AGENT="+dir)
	require.ErrorContains(t, cmd.Run(), "killed")
	require.False(t, gone(t, filepath.Join(dir, "left")), "the test requires a leftover process")
	require.Error(t, scriptServer(dir, 0).Initdb(t.Context(), nil), "the programs are missing")
	require.True(t, gone(t, filepath.Join(dir, "left")))
}

// TestPartialCloneIsRemoved checks that a partial clone next to intact data is deleted after the agent was killed. It can be as
// large as the data, and no later clone may come to remove it.
func TestPartialCloneIsRemoved(t *testing.T) {
	s := scriptServer(t.TempDir(), 0)
	half := s.cfg.DataDir + ".new-ABCDEFGHIJKL"
	require.NoError(t, os.MkdirAll(filepath.Join(half, "base"), 0o700))
	require.NoError(t, os.MkdirAll(s.dir.Join("base"), 0o700))
	s.observeDataDir()
	require.Eventually(t, func() bool { return !fsutil.Exists(half) }, time.Minute, 10*time.Millisecond)
	require.DirExists(t, s.dir.Join("base"))
}
