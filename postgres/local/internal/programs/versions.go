package programs

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// programsFile is the file in StateDir that names the programs that the last upgrade switched to. It outlives the
// upgrade, because the configuration file need not be changed.
const programsFile = "upgraded-bin-dir.json"

// LocateCurrent locates the programs when the agent starts. Those of the last upgrade apply if the configured
// ones are older or have been uninstalled, unless an operator has put back data of the older version.
func (r *Runner) LocateCurrent(dir *datadir.Dir, record datadir.UpgradeRecord, binDir string, binNames map[string]string) error {
	configuredErr := r.LocatePrograms(binDir, binNames)
	var upgraded feature.UpgradeTarget
	if record.Phase == feature.UpgradeCommitting {
		upgraded = feature.UpgradeTarget{Major: record.ToMajor, BinDir: record.BinDir}
	} else if text, found := dir.ReadMarker(programsFile); found {
		if err := json.Unmarshal([]byte(text), &upgraded); err != nil {
			return fmt.Errorf("cannot read %s: set BinDir to the version of the data directory and remove the file: %w",
				filepath.Join(dir.StateDir, programsFile), err)
		}
	}
	dataMajor, err := datadir.ReadMajor(dir.Path)
	otherData := err == nil && dataMajor != upgraded.Major && !dir.MayHaveOldVersionData(record)
	if upgraded.Major <= r.Major() || otherData {
		return configuredErr
	}
	r.log.Info("using the programs of the last major upgrade instead of the configured ones", "bin_dir", upgraded.BinDir)
	return r.LocatePrograms(upgraded.BinDir, nil)
}

// SwitchToUpgraded makes the new programs the current ones, also for later runs of the agent.
func (r *Runner) SwitchToUpgraded(dir *datadir.Dir, record datadir.UpgradeRecord) error {
	content, _ := json.Marshal(feature.UpgradeTarget{Major: record.ToMajor, BinDir: record.BinDir})
	if err := dir.WriteMarker(programsFile, string(content)); err != nil {
		return err
	}
	return r.LocatePrograms(record.BinDir, nil)
}

// BinDir returns the directory of the current programs.
func (r *Runner) BinDir() string {
	path := r.Paths()["postgres"]
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	return filepath.Dir(path)
}

// FindBinDir returns the bin directory of a major version, which may be the current one.
func (r *Runner) FindBinDir(major int) (string, error) {
	if major == r.Major() {
		return r.BinDir(), nil
	}
	candidates := binDirCandidates(r.BinDir(), r.Major(), major)
	for _, dir := range candidates {
		if fsutil.Exists(filepath.Join(dir, "postgres")) {
			return dir, nil
		}
	}
	return "", fmt.Errorf("PostgreSQL %d was not found in %s: install it", major, strings.Join(candidates, " or "))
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
