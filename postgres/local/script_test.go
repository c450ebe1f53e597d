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

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/serverlog"
)

// scriptServer returns a server for running scripts that fill dir.
func scriptServer(dir string, idle time.Duration) *Server {
	return &Server{cfg: Config{DataDir: filepath.Join(dir, "data"), StateDir: dir, CopyIdle: idle},
		log: slog.New(slog.DiscardHandler), serverLog: serverlog.New("", "")}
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

// TestScriptLeavesNothing checks that a script's background processes, such as those of ssh, do not fail it and are
// killed when it exits for any reason.
func TestScriptLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	s, left := scriptServer(dir, 0), filepath.Join(dir, "left")
	require.NoError(t, s.runUserCommand(t.Context(), "sh -c 'setsid sleep 600 & echo $! >"+left+"'", nil, nil))
	require.True(t, gone(t, left))
	err := s.runUserCommand(t.Context(), "sh -c 'sleep 600 & echo $! >"+left+"; exit 3'", nil, nil)
	require.ErrorContains(t, err, "status 3")
	require.True(t, gone(t, left))
}

// TestScriptOfKilledAgent checks that the children of a killed agent's script, which the kernel does not kill, cannot
// write into the restored data.
func TestScriptOfKilledAgent(t *testing.T) {
	if dir := os.Getenv("SCRIPT_OF_KILLED_AGENT"); dir != "" {
		line := "sh -c 'sleep 600 >/dev/null 2>&1 & echo $! >" + dir + "/left; kill -9 $PPID; wait'"
		_ = scriptServer(dir, 0).runUserCommand(t.Context(), line, nil, nil)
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

// TestScriptFilledByOthers covers a script that only waits while a backup server sends the data, as with Barman.
func TestScriptFilledByOthers(t *testing.T) {
	dir := t.TempDir()
	s, fifo := scriptServer(dir, time.Second), filepath.Join(dir, "fifo")
	require.NoError(t, os.Mkdir(s.cfg.DataDir, 0o700))
	require.NoError(t, syscall.Mkfifo(fifo, 0o600))
	ended := make(chan error, 1)
	go func() { ended <- s.runUserCommand(t.Context(), "sh -c 'read word <"+fifo+"'", nil, nil) }()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for n := range 60 {
		select {
		case err := <-ended:
			require.NoError(t, err)
			require.Fail(t, "the script exited early")
		case <-tick.C:
		}
		require.NoError(t, os.WriteFile(filepath.Join(s.cfg.DataDir, strconv.Itoa(n)), make([]byte, 64<<10), 0o600))
	}
	require.NoError(t, os.WriteFile(fifo, []byte("done\n"), 0o600))
	require.NoError(t, <-ended)
}

// TestBackupWithTablespaces checks that the space check is skipped, because pgBackRest does not report tablespace
// sizes.
func TestBackupWithTablespaces(t *testing.T) {
	dir := t.TempDir()
	s, program := scriptServer(dir, 0), filepath.Join(dir, "pgbackrest")
	require.NoError(t, os.WriteFile(program, []byte(`#!/bin/sh
case "$*" in *restore) echo "it has begun" >&2; exit 3;; esac
echo '[{"backup":[{"label":"1F","info":{"size":9000000000000000},"tablespace":[{"name":"t","destination":"`+dir+`/t"}]}]}]'
`), 0o700))
	s.programs = map[string]string{"pgbackrest": program}
	m := postgres.Method{Name: "pgbackrest", Section: map[string]any{"stanza": "demo"}}
	_, err := s.fromBackRest(t.Context(), m, postgres.Source{}, filepath.Join(dir, "new"), nil)
	require.ErrorContains(t, err, "it has begun")
	_, _, err = s.restoreWithBackRest(t.Context(), m, nil)
	require.ErrorContains(t, err, "it has begun")
}

// TestOldDataIsRestored checks that the old data is restored after the agent was killed during a script. It may be the
// only copy if the leader is gone.
func TestOldDataIsRestored(t *testing.T) {
	dir := t.TempDir()
	killed := scriptServer(dir, 0)
	require.NoError(t, os.Mkdir(killed.cfg.DataDir, 0o700))
	require.NoError(t, os.WriteFile(killed.data("mine"), nil, 0o600))
	require.NoError(t, killed.moveOldData())
	require.NoError(t, os.Mkdir(killed.cfg.DataDir, 0o700))
	s := scriptServer(dir, 0)
	s.readFiles()
	require.FileExists(t, s.data("mine"))
	require.NoFileExists(t, s.cfg.DataDir+beforeScriptSuffix)
	require.NoError(t, s.moveOldData())
	s.readFiles()
	require.NoFileExists(t, s.data("mine"), "the old data must not be restored while this process runs the script")
}

// TestPartialCloneIsRemoved checks that a partial clone next to intact data is deleted after the agent was killed. It can be as
// large as the data, and no later clone may come to remove it.
func TestPartialCloneIsRemoved(t *testing.T) {
	s := scriptServer(t.TempDir(), 0)
	half := s.cfg.DataDir + ".new-ABCDEFGHIJKL"
	require.NoError(t, os.MkdirAll(filepath.Join(half, "base"), 0o700))
	require.NoError(t, os.MkdirAll(s.data("base"), 0o700))
	s.readFiles()
	require.Eventually(t, func() bool { return !fsutil.Exists(half) }, time.Minute, 10*time.Millisecond)
	require.DirExists(t, s.data("base"))
}
