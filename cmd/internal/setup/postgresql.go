package setup

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The supported major versions of PostgreSQL.
const (
	oldestMajor = 14
	newestMajor = 19
)

// binDirPatterns match the directories in which Debian, postgresql.org, Red Hat, SUSE and a source build install
// PostgreSQL's programs.
var binDirPatterns = []string{
	"/usr/lib/postgresql/*/bin", "/usr/pgsql-*/bin", "/usr/lib/postgresql*/bin", "/usr/local/pgsql/bin", "/usr/bin",
}

var versionPattern = regexp.MustCompile(`\(PostgreSQL\) (\d+)`)

// installation is one version of PostgreSQL on this machine.
type installation struct {
	binDir string
	major  int
}

// findPostgreSQL returns the installation of the given major version. If major is 0, it returns the one in PATH, or else
// the newest. --bin-dir restricts the search to one directory.
func (m *machine) findPostgreSQL(ctx context.Context, major int) (installation, error) {
	var others []string
	for _, found := range m.postgresInstallations(ctx) {
		supported := oldestMajor <= found.major && found.major <= newestMajor
		if supported && (major == 0 || found.major == major) {
			return found, nil
		}
		others = append(others, fmt.Sprintf("version %d in %s", found.major, found.binDir))
	}
	wanted := fmt.Sprintf("a PostgreSQL server of version %d to %d is required", oldestMajor, newestMajor)
	if major != 0 {
		wanted = fmt.Sprintf("the cluster requires PostgreSQL %d", major)
	}
	found := "none was found"
	if len(others) > 0 {
		found = "found only " + strings.Join(others, ", ")
	} else if m.options.BinDir != "" {
		found = m.options.BinDir + " has no usable program postgres"
	}
	return installation{}, fmt.Errorf("%s, but %s; install it, or name the directory of its programs with --bin-dir",
		wanted, found)
}

// postgresInstallations returns the installations in order of preference.
func (m *machine) postgresInstallations(ctx context.Context) (all []installation) {
	add := func(dir string) {
		dir, err := filepath.Abs(dir)
		if err != nil || slices.ContainsFunc(all, func(i installation) bool { return i.binDir == dir }) {
			return
		}
		if major := m.majorVersion(ctx, dir); major != 0 {
			all = append(all, installation{dir, major})
		}
	}
	if m.options.BinDir != "" {
		add(m.options.BinDir)
		return all
	}
	if program, err := exec.LookPath("postgres"); err == nil {
		if program, err = filepath.EvalSymlinks(program); err == nil {
			add(filepath.Dir(program))
		}
	}
	inPath := len(all)
	for _, pattern := range binDirPatterns {
		dirs, _ := filepath.Glob(pattern) // the patterns are valid
		for _, dir := range dirs {
			add(dir)
		}
	}
	slices.SortStableFunc(all[inPath:], func(a, b installation) int { return b.major - a.major })
	return all
}

// majorVersion returns the major version of the server in binDir, or 0 if the member's account cannot run one there.
func (m *machine) majorVersion(ctx context.Context, binDir string) int {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	out, err := m.account.applyToCommand(exec.CommandContext(ctx, filepath.Join(binDir, "postgres"), "--version")).Output()
	match := versionPattern.FindSubmatch(out)
	if err != nil || match == nil {
		return 0
	}
	major, _ := strconv.Atoi(string(match[1]))
	return major
}

// DataDirMajor returns the major version of PostgreSQL to which a data directory belongs.
func DataDirMajor(dataDir string) (int, error) {
	name := filepath.Join(dataDir, "PG_VERSION")
	text, err := os.ReadFile(name)
	if err != nil {
		return 0, err
	}
	major, err := strconv.Atoi(strings.TrimSpace(strings.TrimPrefix(string(text), "\x00"))) // An interrupted rewind leaves a zero byte.
	if err != nil || major < oldestMajor {
		return 0, fmt.Errorf("%s is %q, expected version %d or later", name, strings.TrimSpace(string(text)), oldestMajor)
	}
	return major, nil
}

// maxSocketDirLength is the longest directory in which the path of PostgreSQL's socket fits into a socket address.
const maxSocketDirLength = 107 - len("/.s.PGSQL.65535")

// socketDir returns the value for unix_socket_directories. ok is false if PostgreSQL's default is suitable.
func (m *machine) socketDir() (dir string, ok bool) {
	switch {
	case m.system && m.account.name == defaultUser:
		return "", false
	case len(m.dir) > maxSocketDirLength || strings.ContainsAny(m.dir, `, "`):
		return "/tmp", true // TMPDIR may be too long as well, or exist only for this session.
	}
	return m.dir, true // the default directory is writable only for postgres
}
