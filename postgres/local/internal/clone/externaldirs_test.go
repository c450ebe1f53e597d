//go:build linux

package clone

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// touch creates an empty file and its parent directories.
func touch(t *testing.T, elem ...string) {
	t.Helper()
	path := filepath.Join(elem...)
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, nil, 0o600))
}

// clonerWithLink returns a Cloner whose data directory has the link name, and the link's target, which does not exist.
func clonerWithLink(t *testing.T, name string) (*Cloner, string) {
	t.Helper()
	dir := t.TempDir()
	cl := scriptCloner(dir, 0)
	target := filepath.Join(dir, "disk")
	require.NoError(t, os.MkdirAll(cl.dir.Join("pg_tblspc"), 0o700))
	require.NoError(t, os.WriteFile(cl.dir.Join("PG_VERSION"), []byte("15\n"), 0o600))
	require.NoError(t, os.Symlink(target, cl.dir.Join(name)))
	return cl, target
}

// A clone replaces a whole tablespace location, so it refuses one that holds anything else.
func TestSharedTablespaceLocation(t *testing.T) {
	script := postgres.Method{Name: "script", Section: map[string]any{"command": "true"}}
	for name, refused := range map[string]bool{
		"lost+found": false, InnerStagingDir: false, InnerOldDir: false, "backups": true, "PG_14_202107181": true,
	} {
		t.Run(name, func(t *testing.T) {
			cl, at := clonerWithLink(t, "pg_tblspc/16384")
			touch(t, at, "PG_15_202209061", "file")
			touch(t, at, name, "file")
			_, planErr := cl.planExternalDirs([]externalDir{{path: at, basebackupOption: "--tablespace-mapping=/ts="}}, "")
			for _, err := range []error{planErr, cl.checkScript(script)} {
				if refused {
					require.ErrorContains(t, err, name)
				} else {
					require.NoError(t, err)
				}
			}
		})
	}
}

// A swap is repeated if the agent died before it replaced the data directory. The original must survive that.
func TestRepeatedSwapKeepsOriginal(t *testing.T) {
	for name, staging := range map[string][2]string{
		"renamed":     {".new", ".old"},
		"mount point": {"/" + InnerStagingDir, "/" + InnerOldDir},
	} {
		t.Run(name, func(t *testing.T) {
			cl, at := clonerWithLink(t, "pg_wal")
			touch(t, at, "original")
			d := externalDir{path: at, stagingPath: at + staging[0], preservedPath: at + staging[1]}
			require.NoError(t, cl.dir.WriteMarker(datadir.CloneMarker, "swap"))
			for _, attempt := range []string{"first", "second"} {
				touch(t, d.stagingPath, attempt)
				require.NoError(t, cl.SwapExternalDirs(ExternalDirs{d}, t.TempDir()))
				require.FileExists(t, cl.dir.Join("pg_wal", "original"), attempt)
				require.FileExists(t, filepath.Join(at, attempt))
			}
			require.NoFileExists(t, filepath.Join(at, "first"))
			require.NoDirExists(t, d.stagingPath)
		})
	}
}

// A swap can stop at any step. The next one must preserve all of the original, and nothing of an earlier clone's copy.
func TestInterruptedSwapKeepsOriginal(t *testing.T) {
	const inner = "/" + InnerStagingDir
	for name, c := range map[string]struct {
		staging, preserved string
		undo               [][2]string // renames that lead back to an earlier point of interruption
	}{
		"after the rename":  {".new", ".old", nil},
		"before the rename": {".new", ".old", [][2]string{{".old", ""}}},
		"after the move":    {inner, "/" + InnerOldDir, nil},
		"during the move": {inner, "/" + InnerOldDir,
			[][2]string{{"/" + InnerOldDir + "/two", "/two"}, {"/" + InnerOldDir, "/" + innerMovingDir}}},
	} {
		t.Run(name, func(t *testing.T) {
			cl, at := clonerWithLink(t, "pg_wal")
			d := externalDir{path: at, stagingPath: at + c.staging, preservedPath: at + c.preserved}
			touch(t, at, "one")
			touch(t, at, "two")
			touch(t, d.preservedPath, "earlier")
			require.NoError(t, cl.dir.WriteMarker(datadir.CloneMarker, "swap"))
			require.Error(t, cl.SwapExternalDirs(ExternalDirs{d}, t.TempDir()), "nothing is staged")
			for _, rename := range c.undo {
				require.NoError(t, os.Rename(at+rename[0], at+rename[1]))
			}

			touch(t, d.stagingPath, "cloned")
			require.NoError(t, cl.SwapExternalDirs(ExternalDirs{d}, t.TempDir()))
			kept, _ := filepath.Glob(cl.dir.Join("pg_wal", "*"))
			require.Equal(t, []string{cl.dir.Join("pg_wal", "one"), cl.dir.Join("pg_wal", "two")}, kept)
			require.FileExists(t, filepath.Join(at, "cloned"))
		})
	}
}

// After a failed script, a dangling link still dangles: it leads neither to an earlier copy nor to the script's output.
func TestScriptRollbackWithDanglingLink(t *testing.T) {
	for _, name := range []string{"pg_wal", "pg_tblspc/16384"} {
		t.Run(name, func(t *testing.T) {
			cl, at := clonerWithLink(t, name)
			touch(t, at+".old", "earlier")
			require.NoError(t, cl.MoveOldDataAside())
			touch(t, at, "partial")
			require.NoError(t, cl.rollBackScript())

			target, _ := fsutil.LinkTarget(cl.dir.Join(name))
			require.Equal(t, at, target)
			require.NoDirExists(t, at)
			require.FileExists(t, filepath.Join(at+".old", "earlier"))
		})
	}
}

// The rollback restores an external directory wherever MoveOldDataAside was interrupted.
func TestScriptRollbackOfExternalDir(t *testing.T) {
	for name, renamed := range map[string]bool{"before the rename": false, "after the rename": true} {
		t.Run(name, func(t *testing.T) {
			cl, at := clonerWithLink(t, "pg_wal")
			touch(t, at, "original")
			require.NoError(t, cl.MoveOldDataAside())
			if renamed {
				touch(t, at, "partial")
			} else {
				require.NoError(t, os.Rename(at+".old", at))
			}
			require.NoError(t, cl.rollBackScript())

			target, _ := fsutil.LinkTarget(cl.dir.Join("pg_wal"))
			require.Equal(t, at, target)
			require.FileExists(t, filepath.Join(at, "original"))
			require.NoFileExists(t, filepath.Join(at, "partial"))
		})
	}
}
