//go:build linux

package clone

import (
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// scriptCloner returns a Cloner for running scripts that fill dir.
func scriptCloner(dir string, idle time.Duration) *Cloner {
	log := slog.New(slog.DiscardHandler)
	data := &datadir.Dir{Path: filepath.Join(dir, "data"), StateDir: dir}
	runner := programs.New(log)
	runner.RemoteStallTimeout = idle
	return New(Config{}, data, runner, nil, nil, nil, log)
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

// TestScriptBackgroundProcesses checks that a script's background processes, such as those of ssh, do not fail it, and
// that they are killed if it fails.
func TestScriptBackgroundProcesses(t *testing.T) {
	dir := t.TempDir()
	cl, left := scriptCloner(dir, 0), filepath.Join(dir, "left")
	require.NoError(t, cl.RunUserCommand(t.Context(), "sh -c 'setsid sleep 600 & echo $! >"+left+"'", nil, nil))
	require.False(t, gone(t, left))
	require.NoError(t, cl.KillScriptProcesses())
	require.True(t, gone(t, left))
	err := cl.RunUserCommand(t.Context(), "sh -c 'sleep 600 & echo $! >"+left+"; exit 3'", nil, nil)
	require.ErrorContains(t, err, "status 3")
	require.True(t, gone(t, left))
}

// TestScriptFilledByOthers covers a script that only waits while a backup server sends the data, as with Barman.
//
//make:alone
func TestScriptFilledByOthers(t *testing.T) {
	dir := t.TempDir()
	cl, fifo := scriptCloner(dir, time.Second), filepath.Join(dir, "fifo")
	require.NoError(t, os.Mkdir(cl.dir.Path, 0o700))
	require.NoError(t, syscall.Mkfifo(fifo, 0o600))
	ended := make(chan error, 1)
	go func() { ended <- cl.RunUserCommand(t.Context(), "sh -c 'read word <"+fifo+"'", nil, nil) }()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for n := range 60 {
		select {
		case err := <-ended:
			require.NoError(t, err)
			require.Fail(t, "the script exited early")
		case <-tick.C:
		}
		require.NoError(t, os.WriteFile(filepath.Join(cl.dir.Path, strconv.Itoa(n)), make([]byte, 64<<10), 0o600))
	}
	require.NoError(t, os.WriteFile(fifo, []byte("done\n"), 0o600))
	require.NoError(t, <-ended)
}

// TestBackupWithTablespaces checks that the space check is skipped, because pgBackRest does not report tablespace
// sizes.
func TestBackupWithTablespaces(t *testing.T) {
	dir := t.TempDir()
	cl, program := scriptCloner(dir, 0), filepath.Join(dir, "pgbackrest")
	require.NoError(t, os.WriteFile(program, []byte(`#!/bin/sh
case "$*" in *restore) echo "it has begun" >&2; exit 3;; esac
echo '[{"backup":[{"label":"1F","info":{"size":9000000000000000},"tablespace":[{"name":"t","destination":"`+dir+`/t"}]}]}]'
`), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	m := postgres.Method{Name: "pgbackrest", Section: map[string]any{"stanza": "demo"}}
	_, err := cl.cloneWithBackRest(t.Context(), m, postgres.Source{}, filepath.Join(dir, "new"), nil)
	require.ErrorContains(t, err, "it has begun")
	_, _, err = cl.RestoreWithBackRest(t.Context(), m, nil)
	require.ErrorContains(t, err, "it has begun")
}

// TestOldDataIsRestored checks that the old data is restored after the agent was killed during a script. It may be the
// only copy if the leader is gone.
func TestOldDataIsRestored(t *testing.T) {
	dir := t.TempDir()
	cl := scriptCloner(dir, 0)
	require.NoError(t, os.Mkdir(cl.dir.Path, 0o700))
	require.NoError(t, os.WriteFile(cl.dir.Join("mine"), nil, 0o600))
	require.NoError(t, cl.MoveOldDataAside())
	require.NoError(t, os.Mkdir(cl.dir.Path, 0o700))
	cl = scriptCloner(dir, 0)
	cl.CleanUpAfterCrashOnce()
	require.FileExists(t, cl.dir.Join("mine"))
	require.NoFileExists(t, cl.dir.Path+dataBeforeScriptSuffix)
	require.NoError(t, cl.MoveOldDataAside())
	cl.CleanUpAfterCrashOnce()
	require.NoFileExists(t, cl.dir.Join("mine"), "the old data must not be restored while this process runs the script")
}
