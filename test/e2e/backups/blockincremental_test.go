package backups

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/backup"
)

// useNewestPgBackRest gives the members that start afterward the newest pgBackRest instead of the system's.
func useNewestPgBackRest(t *testing.T) {
	t.Helper()
	newest := os.Getenv("PGREGENT_PGBACKREST")
	if newest == "" {
		pgtest.SkipOrFail(t, "pgBackRest not found: run .ci/deps all")
	}
	bin := t.TempDir()
	require.NoError(t, os.Symlink(newest, filepath.Join(bin, "pgbackrest")))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
}

// TestDamagedBaseOfBlockIncrementalBackup checks that the next restore test finds damage on top of which a backup has succeeded,
// and that a full backup follows.
func TestDamagedBaseOfBlockIncrementalBackup(t *testing.T) {
	useNewestPgBackRest(t)
	c, _ := initWithBackups(t)
	base := c.awaitTestedFullBackup(1).Backups[0]
	require.True(t, base.BlockIncremental)

	// The block maps, which the next backup reads, follow the data of each file, and stay intact.
	bundle, err := os.OpenFile(filepath.Join(c.repository, "backup", "pgregent", base.Label, "bundle", "1"), os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = bundle.WriteAt([]byte("damage"), 64)
	require.NoError(t, err)
	require.NoError(t, bundle.Close())
	c.Exec("CREATE TABLE orders AS SELECT 1 AS id")
	c.run("backup", "run")
	_, err = c.Members[0].Command("backup", "test")
	require.Error(t, err)

	status := c.awaitBackups("a new full backup is tested", func(s backup.Status) bool {
		return slices.ContainsFunc(s.Backups, func(e backup.Entry) bool {
			return e.Base == "" && e.Label != base.Label && !e.TestedAt.IsZero()
		})
	})
	for _, e := range status.Backups {
		require.Equal(t, e.Label == base.Label || e.Base == base.Label, e.Unusable != "", e.Label)
	}
}

// TestStandbyThatCannotRestore gives a standby a pgBackRest that first is too old, and then sees an empty directory.
func TestStandbyThatCannotRestore(t *testing.T) {
	old, err := exec.LookPath("pgbackrest")
	require.NoError(t, err)
	useNewestPgBackRest(t)
	c, _ := initWithBackups(t)
	require.True(t, c.awaitTestedFullBackup(1).Backups[0].BlockIncremental)
	bin := t.TempDir()
	install := func(command string) {
		require.NoError(t, atomicfile.Write(filepath.Join(bin, "pgbackrest"), []byte("#!/bin/sh\nexec "+command+"\n"), 0o700))
	}
	install(os.Getenv("PGREGENT_PGBACKREST") + ` "$@"`)
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	c.Join("pg2")
	c.AwaitHealthy()

	install(old + ` "$@"`)
	require.Contains(t, c.awaitFinding("repository_unreachable", health.SeverityWarning).Text(), "2.53")
	c.run("backup", "run")
	c.awaitBackups("the standby can restore the latest backup", func(s backup.Status) bool {
		latest, _ := s.LatestUsable()
		return !latest.BlockIncremental && len(s.MemberErrors) == 0
	})

	install(old + ` "$@" $([ "$1" = version ] || echo --repo1-path=` + t.TempDir() + `)`)
	require.Contains(t, c.awaitFinding("repository_unreachable", health.SeverityWarning).Text(), "mounted")
}
