package upgrade

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// findNewPrograms returns the directory of a complete installation of the target version.
func (u *Upgrader) findNewPrograms(ctx context.Context, target feature.UpgradeTarget) (string, error) {
	from := u.Programs.Major()
	switch {
	case target.Major <= from:
		return "", fmt.Errorf("the member already runs PostgreSQL %d: choose a later version than that", from)
	case target.Major > datadir.MaxMajor:
		return "", fmt.Errorf("PostgreSQL %d is not supported: choose a version up to %d", target.Major, datadir.MaxMajor)
	case target.BinDir != "" && !filepath.IsAbs(target.BinDir):
		return "", fmt.Errorf("the bin directory %s is not an absolute path", target.BinDir)
	case target.BinDir != "":
		dir, err := resolveTrustedDir(target.BinDir)
		if err != nil {
			return "", err
		}
		return dir, u.checkInstallation(ctx, dir, target.Major)
	}
	dir, err := u.Programs.FindBinDir(target.Major)
	if err != nil {
		return "", fmt.Errorf("%w, or name its bin directory with --bin-dir", err)
	}
	return dir, u.checkInstallation(ctx, dir, target.Major)
}

// resolveTrustedDir returns a bin directory without symbolic links, or an error if another user of this machine could put
// programs there. The name comes from the DCS, and write access to that must not be enough to run code.
func resolveTrustedDir(name string) (string, error) {
	dir, err := filepath.EvalSymlinks(name)
	if err != nil {
		return "", fmt.Errorf("the bin directory is unusable: %w: install PostgreSQL there", err)
	}
	for path := dir; path != filepath.Dir(path); path = filepath.Dir(path) {
		info, err := os.Lstat(path)
		if err != nil {
			return "", err
		}
		isStickyParent := path != dir && info.Mode()&os.ModeSticky != 0 // others cannot replace its entries
		if info.Mode().Perm()&0o022 != 0 && !isStickyParent {
			return "", fmt.Errorf("%s is writable by other users: remove that permission to use it for programs", path)
		}
		if owner := fsutil.OwnerOf(info); owner > 0 && owner != os.Geteuid() {
			return "", fmt.Errorf("%s belongs to another user: use a bin directory of root or of the agent's user", path)
		}
	}
	return dir, nil
}

// checkInstallation checks that binDir has the programs of the version major that the upgrade and the agent need.
func (u *Upgrader) checkInstallation(ctx context.Context, binDir string, major int) error {
	for _, name := range []string{"postgres", "initdb", "pg_upgrade", "pg_ctl", "pg_controldata", "pg_resetwal", "pg_dump",
		"pg_dumpall", "pg_restore", "psql", "vacuumdb", "pg_basebackup", "pg_rewind", "pg_waldump"} {
		if _, err := exec.LookPath(filepath.Join(binDir, name)); err != nil {
			return fmt.Errorf("%s does not contain %s: install the server and client programs of PostgreSQL %d", binDir, name, major)
		}
	}
	out, err := u.Programs.Run(ctx, programs.Invocation{Program: filepath.Join(binDir, "postgres"), Args: []string{"--version"}})
	if err != nil {
		return err
	}
	found, err := programs.ParseMajor(out.Stdout)
	if err == nil && found != major {
		err = fmt.Errorf("%s contains PostgreSQL %d: name the bin directory of version %d", binDir, found, major)
	}
	return err
}
