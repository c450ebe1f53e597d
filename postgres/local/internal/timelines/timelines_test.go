package timelines

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

const ownEntry = "1\t0/1000000\town\n"

func newDirOnTimeline2(t *testing.T) *datadir.Dir {
	t.Helper()
	dir := &datadir.Dir{Path: t.TempDir()}
	require.NoError(t, os.MkdirAll(dir.Join("pg_wal", "archive_status"), 0o700))
	require.NoError(t, os.WriteFile(historyPath(dir, 2), []byte(ownEntry), 0o600))
	return dir
}

func TestWriteMissing(t *testing.T) {
	dir := newDirOnTimeline2(t)
	require.NoError(t, writeMissingHistoryFiles(dir, map[wal.Timeline]string{1: "", 2: "b", 3: "c", 4: "d"}, 3))
	require.NoFileExists(t, historyPath(dir, 1))
	require.EqualValues(t, len(ownEntry), fsutil.FileSize(historyPath(dir, 2)))
	require.EqualValues(t, 3, LatestInWALDir(dir, 1))
}

func TestBypass(t *testing.T) {
	standby := []string{"standby.signal", "postmaster.pid"}
	for name, c := range map[string]struct {
		files    []string
		age      time.Duration
		restores bool
	}{
		"running standby":        {files: standby},
		"expired":                {files: standby, age: time.Minute, restores: true},
		"the clock was set back": {files: standby, age: -time.Hour, restores: true},
		"pg_rewind":              {files: []string{"standby.signal"}, restores: true},
		"point-in-time recovery": {files: []string{"recovery.signal", "postmaster.pid"}, restores: true},
	} {
		dir := newDirOnTimeline2(t)
		require.NoError(t, InstallFilterScript(dir, "true", false))
		for _, file := range c.files {
			require.NoError(t, os.WriteFile(dir.Join(file), nil, 0o600))
		}
		since := strconv.FormatInt(time.Now().Add(-c.age).Unix(), 10)
		require.NoError(t, os.WriteFile(dir.WALFile(BypassMarker), []byte(since+"\n"), 0o600))
		cmd := exec.CommandContext(t.Context(), "/bin/sh", archivefilter.Script, "restore", "000000010000000000000001", "true")
		cmd.Dir = dir.Path
		require.Equal(t, c.restores, cmd.Run() == nil, name)
	}
}

func TestCollisionOutlastsOneFailedFetch(t *testing.T) {
	dir := newDirOnTimeline2(t)
	archive := func(restoreCommand string) error {
		require.NoError(t, InstallFilterScript(dir, restoreCommand, false))
		cmd := exec.CommandContext(t.Context(), "/bin/sh", archivefilter.Script, "archive", "00000002.history", "true")
		cmd.Dir = dir.Path
		return cmd.Run()
	}
	require.Error(t, archive("echo 1 0/2000000 foreign > %p"))
	require.Error(t, archive("false"))
	require.NoError(t, archive("false"))
}

// An empty command would succeed, and PostgreSQL would never archive the file.
func TestHistoryFileIsNotLostIfSedFails(t *testing.T) {
	dir, bin := newDirOnTimeline2(t), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(bin, "sed"), []byte("#!/bin/sh\nexit 1\n"), 0o700))
	require.NoError(t, InstallFilterScript(dir, "false", false))
	cmd := exec.CommandContext(t.Context(), "/bin/sh", archivefilter.Script, "archive", "00000002.history", "true")
	cmd.Dir, cmd.Env = dir.Path, []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
	require.Error(t, cmd.Run())
}
