package upgrade

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// programsFile is the file in StateDir that names the programs that the last upgrade switched to. It outlives the
// upgrade, because the configuration file need not be changed.
const programsFile = "upgraded-bin-dir.json"

// locateCurrentPrograms locates the programs when the agent starts. Those of the last upgrade apply if the configured
// ones are older or have been uninstalled, unless an operator has put back data of the older version.
func (u *Upgrader) locateCurrentPrograms(binDir string, binNames map[string]string) error {
	configuredErr := u.programs.LocatePrograms(binDir, binNames)
	var upgraded postgres.UpgradeTarget
	if record := u.currentRecord(); record.Phase == postgres.UpgradeCommitting {
		upgraded = postgres.UpgradeTarget{Major: record.ToMajor, BinDir: record.BinDir}
	} else if text, found := u.dir.ReadMarker(programsFile); found {
		if err := json.Unmarshal([]byte(text), &upgraded); err != nil {
			return fmt.Errorf("cannot read %s: set BinDir to the version of the data directory and remove the file: %w",
				filepath.Join(u.dir.StateDir, programsFile), err)
		}
	}
	dataMajor, err := datadir.ReadMajor(u.dir.Path)
	otherData := err == nil && dataMajor != upgraded.Major && !u.MayHaveOldVersionData()
	if upgraded.Major <= u.programs.Major() || otherData {
		return configuredErr
	}
	u.log.Info("using the programs of the last major upgrade instead of the configured ones", "bin_dir", upgraded.BinDir)
	return u.programs.LocatePrograms(upgraded.BinDir, nil)
}

// switchToNewPrograms makes the new programs the current ones, also for later runs of the agent.
func (u *Upgrader) switchToNewPrograms(record datadir.UpgradeRecord) error {
	content, _ := json.Marshal(postgres.UpgradeTarget{Major: record.ToMajor, BinDir: record.BinDir})
	if err := u.dir.WriteMarker(programsFile, string(content)); err != nil {
		return err
	}
	return u.programs.LocatePrograms(record.BinDir, nil)
}

// oldBinDir returns the directory of the current programs.
func (u *Upgrader) oldBinDir() string {
	path := u.programs.Paths()["postgres"]
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	return filepath.Dir(path)
}

// findNewPrograms returns the directory of a complete installation of the target version.
func (u *Upgrader) findNewPrograms(ctx context.Context, target postgres.UpgradeTarget) (string, error) {
	from := u.programs.Major()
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
	dir, err := u.FindPrograms(target.Major)
	if err != nil {
		return "", fmt.Errorf("%w, or name its bin directory with --bin-dir", err)
	}
	return dir, u.checkInstallation(ctx, dir, target.Major)
}

// FindPrograms returns the bin directory of a major version, which may be the current one.
func (u *Upgrader) FindPrograms(major int) (string, error) {
	if major == u.programs.Major() {
		return u.oldBinDir(), nil
	}
	candidates := binDirCandidates(u.oldBinDir(), u.programs.Major(), major)
	for _, dir := range candidates {
		if fsutil.Exists(filepath.Join(dir, "postgres")) {
			return dir, nil
		}
	}
	return "", fmt.Errorf("PostgreSQL %d was not found in %s: install it", major, strings.Join(candidates, " or "))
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

var numberPattern = regexp.MustCompile(`\d+`)

// binDirCandidates returns the directories in which to look for the version to: the current one with its version number
// replaced, and those of the Debian and RPM packages.
func binDirCandidates(current string, from, to int) []string {
	candidates := []string{fmt.Sprintf("/usr/lib/postgresql/%d/bin", to), fmt.Sprintf("/usr/pgsql-%d/bin", to)}
	sibling := numberPattern.ReplaceAllStringFunc(current, func(number string) string {
		if number == strconv.Itoa(from) {
			return strconv.Itoa(to)
		}
		return number
	})
	if sibling == current {
		return candidates
	}
	return append([]string{sibling}, slices.DeleteFunc(candidates, func(dir string) bool { return dir == sibling })...)
}

// checkInstallation checks that binDir has the programs of the version major that the upgrade and the agent need.
func (u *Upgrader) checkInstallation(ctx context.Context, binDir string, major int) error {
	for _, name := range []string{"postgres", "initdb", "pg_upgrade", "pg_ctl", "pg_controldata", "pg_resetwal", "pg_dump",
		"pg_dumpall", "pg_restore", "psql", "vacuumdb", "pg_basebackup", "pg_rewind", "pg_waldump"} {
		if _, err := exec.LookPath(filepath.Join(binDir, name)); err != nil {
			return fmt.Errorf("%s does not contain %s: install the server and client programs of PostgreSQL %d", binDir, name, major)
		}
	}
	out, err := u.programs.Run(ctx, programs.Invocation{Program: filepath.Join(binDir, "postgres"), Args: []string{"--version"}})
	if err != nil {
		return err
	}
	found, err := programs.ParseMajor(out.Stdout)
	if err == nil && found != major {
		err = fmt.Errorf("%s contains PostgreSQL %d: name the bin directory of version %d", binDir, found, major)
	}
	return err
}
