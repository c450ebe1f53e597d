//go:build linux

package clone

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// TestTablespaceInPlace: a member's own tablespace is replaced by a new copy, and the old one stays with the old data.
func TestTablespaceInPlace(t *testing.T) {
	space := t.TempDir()
	at := filepath.Join(space, "ts")
	cl := scriptCloner(t.TempDir(), 0)
	require.NoError(t, os.MkdirAll(cl.dir.Join("pg_tblspc"), 0o700))
	// The old data has a tablespace at a path where the new copy is to have one.
	old := filepath.Join(at, "old file")
	require.NoError(t, os.MkdirAll(at, 0o700))
	require.NoError(t, os.WriteFile(old, nil, 0o600))
	require.NoError(t, os.Symlink(at, cl.dir.Join("pg_tblspc", "99999")))
	plan := ExternalDirs{{path: at, stagingPath: at + ".new", preservedPath: at + ".old", basebackupOption: "--tablespace-mapping="}}
	next := cl.dir.Path + ".new-aaaaaaaaaaaa"
	require.NoError(t, os.MkdirAll(filepath.Join(next, "pg_tblspc"), 0o700))
	require.NoError(t, os.MkdirAll(filepath.Join(at+".new", "new file"), 0o700))
	require.NoError(t, os.Symlink(at+".new", filepath.Join(next, "pg_tblspc", "12345")))
	require.NoError(t, cl.installClone(stagingDir{Path: next}, plan))
	for path, want := range map[string]string{
		cl.dir.Join("pg_tblspc", "12345"): at, filepath.Join(cl.oldDataDir(), "pg_tblspc", "99999"): at + ".old",
	} {
		if to, err := os.Readlink(path); err != nil || to != want {
			t.Errorf("%s points to %q (%v), want %q", path, to, err, want)
		}
	}
	if !fsutil.Exists(filepath.Join(at, "new file")) || !fsutil.Exists(filepath.Join(at+".old", "old file")) {
		t.Error("the directories were not swapped")
	}
}

// The next clone recovers from a content swap that was interrupted at any point, without losing or mixing files.
func TestInterruptedContent(t *testing.T) {
	for text, want := range map[string]string{markerMovingOut: "old", markerMovingIn: "new"} {
		cl := scriptCloner(t.TempDir(), 0)
		put := func(content string, path ...string) {
			p := cl.dir.Join(path...)
			if err := os.MkdirAll(filepath.Dir(p), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(p, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if text == markerMovingOut { // one of two files was moved out, and the new ones are staged
			put("old", InnerOldDir, "a")
			put("old", "b")
			put("new", InnerStagingDir, "a")
			put("new", InnerStagingDir, "b")
		} else {
			put("old", InnerOldDir, "a")
			put("old", InnerOldDir, "b")
			put("new", InnerStagingDir, "a")
			put("new", "b")
		}
		if err := cl.dir.WriteMarker(datadir.CloneMarker, text); err != nil {
			t.Fatal(err)
		}
		if err := cl.recoverContentSwap(); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"a", "b"} {
			if got, err := os.ReadFile(cl.dir.Join(name)); err != nil || string(got) != want {
				t.Errorf("%s: %s is %q, %v", text, name, got, err)
			}
		}
		if _, found := cl.dir.ReadMarker(datadir.CloneMarker); found {
			t.Errorf("%s: still marked", text)
		}
	}
}
