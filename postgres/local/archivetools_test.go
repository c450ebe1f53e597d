//go:build linux

package local

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// archiveTool is the directory of a WAL archive, with its archive_command (push) and restore_command (get).
type archiveTool struct{ path, push, get string }

func newCopyTool(t *testing.T, _ *rig) archiveTool {
	path := filepath.Join(t.TempDir(), "archive")
	require.NoError(t, os.Mkdir(path, 0o700))
	return archiveTool{path: path, push: "cp %p " + path + "/%f", get: "cp " + path + "/%f %p"}
}

// backRestTool returns a constructor of a pgBackRest archive. global is a line for the [global] section of its configuration
// file, and options are further arguments of archive-push.
func backRestTool(global, options string) func(*testing.T, *rig) archiveTool {
	return func(t *testing.T, a *rig) archiveTool {
		repo := newRepository(t, a)
		repo.run("stanza-create", "--no-online")
		text, err := os.ReadFile(repo.conf)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(repo.conf, append(text, "[global]\narchive-timeout=5\n"+global+"\n"...), 0o600))
		t.Cleanup(func() { // The process of the asynchronous mode outlives the server, and writes to the test's directories.
			a.proc.Stop(syscall.SIGINT)
			require.Eventually(t, func() bool {
				processes, _ := filepath.Glob("/proc/[0-9]*/cmdline")
				return !slices.ContainsFunc(processes, func(path string) bool {
					args, _ := os.ReadFile(path)
					return strings.Contains(string(args), repo.conf)
				})
			}, time.Minute, 10*time.Millisecond)
		})
		program := "pgbackrest --config=" + repo.conf + " --stanza=demo "
		return archiveTool{path: filepath.Join(filepath.Dir(repo.conf), "repo"),
			push: program + options + " archive-push %p", get: program + "archive-get %f %p"}
	}
}

// newStoppedPrimary returns a server that has been shut down as a primary, and has never archived.
func newStoppedPrimary(t *testing.T) *rig {
	a := newRig(t, "15", nil).primary()
	a.proc.Stop(syscall.SIGINT)
	return a
}

func (r *rig) startArchivingStandby(tool archiveTool) {
	s := with(with(r.settings(), "archive_mode", "on"), "archive_command", tool.push)
	s.RecoveryConf = map[string]string{"restore_command": tool.get}
	r.start(postgres.RoleReplica, s, postgres.Upstream{})
}

// stored returns the paths of the archive's copies of a file.
func (tool archiveTool) stored(t *testing.T, file string) []string {
	out, err := exec.Command("find", tool.path, "-name", file+"*").Output()
	require.NoError(t, err)
	return strings.Fields(string(out))
}

// TestArchiveReturnsAfterPromotion promotes a server while the archive is unreachable, so that it takes the ID of another server's
// timeline. The archive returns at the worst moment: after restore_command has failed, while archive_command runs (hazard B10).
//
//make:ci
func TestArchiveReturnsAfterPromotion(t *testing.T) {
	for name, c := range map[string]struct {
		newTool  func(*testing.T, *rig) archiveTool
		timeline wal.Timeline
	}{
		"cp":                      {newCopyTool, 2},
		"pgBackRest":              {backRestTool("", ""), 2},
		"asynchronous pgBackRest": {backRestTool("archive-async=y", ""), 2},
		"pgBackRest with options": {backRestTool("", "--archive-async --spool-path="+t.TempDir()), 2},
		"after a placeholder":     {backRestTool("archive-async=y", ""), 3},
	} {
		t.Run(name, func(t *testing.T) {
			const foreign = "1\t0/1000000\tno recovery target specified\n"
			file := c.timeline.HistoryFileName()
			a := newStoppedPrimary(t)
			tool := c.newTool(t, a)
			history := filepath.Join(tool.path, file)
			if name != "cp" {
				history = filepath.Join(tool.path, "archive", "demo", "15-1", file)
			}
			a.must(os.MkdirAll(filepath.Dir(history), 0o700))
			a.must(os.WriteFile(history, []byte(foreign), 0o600))
			a.must(os.Rename(tool.path, tool.path+".away"))
			tool.push = "mv " + tool.path + ".away " + tool.path + " 2>/dev/null; " + tool.push
			a.startArchivingStandby(tool)
			a.promoteWithRetry(c.timeline)
			a.eventually("the archiver has tried", func() bool {
				return a.sql("SELECT '"+file+"' IN (last_archived_wal, last_failed_wal) OR last_archived_wal LIKE '%.partial' FROM pg_stat_archiver") == "t"
			})
			kept, err := os.ReadFile(history)
			require.NoError(t, err)
			require.Equal(t, foreign, string(kept))
			require.Equal(t, file, a.sql("SELECT last_failed_wal FROM pg_stat_archiver"))

			a.must(os.Remove(history))
			a.sql("CREATE TABLE public.t ()")
			segment := a.sql("SELECT pg_walfile_name(pg_switch_wal())")
			a.eventually("archiving resumes", func() bool {
				a.sql("SELECT pg_reload_conf()") // This wakes the archiver.
				return len(tool.stored(t, segment)) > 0
			})
			require.FileExists(t, history)
		})
	}
}

// TestArchiveWithBrokenRestoreCommand checks that promotions do not stop the archiving of a server that cannot read its archive.
func TestArchiveWithBrokenRestoreCommand(t *testing.T) {
	for name, newTool := range map[string]func(*testing.T, *rig) archiveTool{
		"duplicates are rejected": func(t *testing.T, a *rig) archiveTool {
			tool := newCopyTool(t, a)
			tool.push = "test ! -f " + tool.path + "/%f && " + tool.push
			return tool
		},
		"asynchronous pgBackRest": backRestTool("", "--archive-async"),
		"options next to shell syntax": func(t *testing.T, a *rig) archiveTool {
			tool, spool := backRestTool("", "--archive-async")(t, a), t.TempDir()
			tool.push = "(" + tool.push + ` --spool-path="` + spool + `/a b")&&sh -c "true --spool-path=/s"`
			return tool
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := newStoppedPrimary(t)
			tool := newTool(t, a)
			tool.get += " --no-such-option"
			// Simulate a crash after the archive filter has archived its probe file, and before it has removed it from pg_wal.
			const probe = "000000010000000000000000.00000001.backup"
			for _, path := range []string{a.dir.WALFile(probe), a.dir.Join("pg_wal", "archive_status", probe+".ready"), filepath.Join(tool.path, probe)} {
				a.must(os.WriteFile(path, nil, 0o600))
			}
			a.startArchivingStandby(tool)
			a.promoteWithRetry(4)
			a.sql("CREATE TABLE public.t ()")
			a.archives()
			require.Equal(t, "0", a.sql("SELECT failed_count FROM pg_stat_archiver"))
			require.Len(t, tool.stored(t, "*.history"), 3)
		})
	}
}

// TestInheritedWALWithAsynchronousBackRest covers a tool that archives only the files that are marked as ready (hazard B12).
func TestInheritedWALWithAsynchronousBackRest(t *testing.T) {
	for name, newTool := range map[string]func(*testing.T, *rig) archiveTool{
		"configuration file": backRestTool("archive-async=y", ""),
		"command line":       backRestTool("", "--archive-async"),
		"script": func(t *testing.T, a *rig) archiveTool {
			tool, script := backRestTool("", "--archive-async")(t, a), filepath.Join(t.TempDir(), "push.sh")
			require.NoError(t, os.WriteFile(script, []byte(strings.Replace(tool.push, "%p", "$1", 1)), 0o600))
			tool.push = "/bin/sh " + script + " %p"
			return tool
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := newRig(t, "15", nil).primary()
			a.sql("SELECT pg_create_physical_replication_slot('keep', true)")
			from := a.Observe(t.Context()).Current
			segment := a.sql("SELECT pg_walfile_name(pg_switch_wal())")
			a.sql("CREATE TABLE public.t ()")
			a.proc.Stop(syscall.SIGINT)
			a.must(os.WriteFile(a.dir.Join("pg_wal", "archive_status", segment+".done"), nil, 0o600)) // As a WAL receiver does.
			tool := newTool(t, a)
			a.startArchivingStandby(tool)
			a.promoteWithRetry(2)
			var missing []string
			a.eventually("the inherited WAL is handled", func() bool {
				history := a.Observe(t.Context()).History
				var err error
				missing, err = a.ArchiveInheritedWAL(t.Context(), from, history)
				return history.Tip == 2 && err == nil
			})
			a.sql("CREATE TABLE public.u ()")
			a.archives()
			if name == "script" { // The agent cannot change its options, and must report the gap.
				require.Contains(t, missing, segment)
				return
			}
			require.Empty(t, missing)
			require.NotEmpty(t, tool.stored(t, segment))
		})
	}
}
