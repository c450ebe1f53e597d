package programs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

// LocatePrograms locates all programs, so that a missing one is reported at startup and not during a failover.
// After an error, the Runner keeps the programs that it had.
func (r *Runner) LocatePrograms(binDir string, binNames map[string]string) error {
	paths := map[string]string{}
	names := []string{"postgres", "initdb", "pg_basebackup", "pg_rewind", "pg_waldump", "pg_verifybackup"}
	for _, name := range names {
		file := cmp.Or(binNames[name], name)
		if binDir != "" && !filepath.IsAbs(file) {
			file = filepath.Join(binDir, file)
		}
		path, err := exec.LookPath(file)
		switch {
		case err == nil:
			paths[name] = path
		case name == "pg_verifybackup":
			r.log.Warn("pg_verifybackup not found; base backups will not be verified", "bin_dir",
				binDir)
		case binDir != "":
			return fmt.Errorf("BinDir %s does not contain %s: set BinDir to the bin directory of a PostgreSQL server installation: %w",
				binDir, filepath.Base(file), err)
		default:
			return fmt.Errorf("%s not found in PATH: set BinDir to the bin directory of a PostgreSQL server installation: %w", file, err)
		}
	}
	names = append(names, "pg_ctl", "pg_controldata", "pg_isready") // accepted for Patroni compatibility, never run
	for name := range binNames {
		if !slices.Contains(names, name) {
			return fmt.Errorf("BinNames has the unknown program %q: remove it", name)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, err := r.Run(ctx, Invocation{Program: paths["postgres"], Args: []string{"--version"}})
	if err != nil {
		return fmt.Errorf("determine the PostgreSQL version: %w", err)
	}
	major, err := ParseMajor(out.Stdout)
	if err != nil {
		return fmt.Errorf("determine the version of %s: %w", paths["postgres"], err)
	}
	if major < datadir.MinMajor || major > datadir.MaxMajor {
		return fmt.Errorf("%s is PostgreSQL %d: versions %d to %d are supported", paths["postgres"], major,
			datadir.MinMajor, datadir.MaxMajor)
	}
	r.installed.Store(&installation{paths: paths, major: major, versionText: out.Stdout})
	return nil
}

// DescribeMissingProgram describes the first located program that can no longer be executed, or returns "".
func (r *Runner) DescribeMissingProgram() string {
	for _, path := range slices.Sorted(maps.Values(r.Paths())) {
		if err := osproc.CheckProgram(path); err != nil {
			return "the program " + err.Error()
		}
	}
	return ""
}

// ParseMajor reads "postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)", also "18beta1".
func ParseMajor(text string) (major int, err error) {
	var skip string
	if _, err := fmt.Sscan(text, &skip, &skip, &major); err != nil {
		return 0, fmt.Errorf("cannot parse the PostgreSQL version %q", strings.TrimSpace(text))
	}
	return major, nil
}
