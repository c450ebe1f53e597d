package local

import (
	"context"
	"os"
	"regexp"
	"strconv"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

const (
	// versionTimeout limits `postgres --version`, which delays an observation.
	versionTimeout = time.Second
	// versionRetryInterval is the time until it is run again after a failure, as during the installation of a package.
	versionRetryInterval = 30 * time.Second
)

// installedVersionCache caches the version of the postgres executable until the file changes. It is not safe for
// concurrent use.
type installedVersionCache struct {
	file      os.FileInfo // the executable when it was last run
	checkedAt time.Duration
	version   int // 0 if that run failed
}

// newInstalledVersionCache starts from the version that runner has just determined, so that the first observation of a new
// agent runs no program.
func newInstalledVersionCache(runner *programs.Runner) installedVersionCache {
	file, err := os.Stat(runner.Paths()["postgres"])
	if err != nil {
		return installedVersionCache{}
	}
	return installedVersionCache{file: file, version: parseVersionNumber(runner.VersionText())}
}

// versionNumber returns the server_version_num of the executable that the next start would run, or 0 if it is unknown.
func (v *installedVersionCache) versionNumber(runner *programs.Runner, now time.Duration) int {
	file, err := os.Stat(runner.Paths()["postgres"])
	if err != nil {
		return 0
	}
	unchanged := v.file != nil && os.SameFile(file, v.file) && file.ModTime().Equal(v.file.ModTime())
	if unchanged && (v.version != 0 || now-v.checkedAt < versionRetryInterval) {
		return v.version
	}
	ctx, cancel := context.WithTimeout(context.Background(), versionTimeout)
	defer cancel()
	*v = installedVersionCache{file: file, checkedAt: now}
	if out, err := runner.Run(ctx, programs.Invocation{Program: "postgres", Args: []string{"--version"}}); err == nil {
		v.version = parseVersionNumber(out.Stdout)
	}
	return v.version
}

var versionPattern = regexp.MustCompile(`^\S+ \S+ (\d+)(?:\.(\d+))?`)

// parseVersionNumber converts "postgres (PostgreSQL) 15.18 (Debian 15.18-1)" to 150018, and a prerelease such as 19rc1
// to 190000. It returns 0 for other text.
func parseVersionNumber(text string) int {
	match := versionPattern.FindStringSubmatch(text)
	if match == nil {
		return 0
	}
	major, _ := strconv.Atoi(match[1])
	minor, _ := strconv.Atoi(match[2])
	return major*10000 + minor
}
