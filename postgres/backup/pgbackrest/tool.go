package pgbackrest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
)

// Config holds what is local to a member.
type Config struct {
	// Dir is the absolute path of a directory for this Tool alone, outside the data directory. It is created when it is first
	// needed, with mode 0700.
	Dir string
	// DataDir is the absolute path of the member's data directory.
	DataDir string
	// ConnParams returns the libpq keywords with which a superuser connects to the member's server, such as host, port, user
	// and password. It is called before every backup, so the values may change. Only backups require it.
	ConnParams func() map[string]string
	// Standby enables backups from a standby; optional. Both the leader and the standby need it.
	Standby *StandbyConfig
	// Program is the path of pgBackRest; optional, by default PATH is searched.
	Program string
	// Log is the logger; optional, nil discards all output.
	Log *slog.Logger
}

// Tool implements [backup.Tool].
type Tool struct {
	cfg Config
	// writeLock serializes WriteFile, because pgBackRest writes a file under a fixed temporary name.
	writeLock parallel.Mutex
}

var _ backup.Tool = (*Tool)(nil)

// New returns a Tool. It performs no I/O, so pgBackRest need not be installed until it is used.
func New(cfg Config) *Tool {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	return &Tool{cfg: cfg}
}

// Open implements [backup.Tool].
func (t *Tool) Open(ctx context.Context, at backup.Location) (backup.Repository, error) {
	c, err := t.newConfiguration(ctx, at)
	if err != nil {
		return nil, err
	}
	dir, err := t.createPrivateDir()
	if err != nil {
		return nil, err
	}
	if err := c.write(dir); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &repository{tool: t, config: c, dir: dir}, nil
}

// createPrivateDir creates a directory for the files of an open repository or of a server.
func (t *Tool) createPrivateDir() (string, error) {
	parent := filepath.Join(t.cfg.Dir, "open")
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return "", err
	}
	removeDirsOfExitedProcesses(parent)
	return os.MkdirTemp(parent, strconv.Itoa(os.Getpid())+"-")
}

// removeDirsOfExitedProcesses removes the files of repositories that were never closed, which contain secrets.
func removeDirsOfExitedProcesses(parent string) {
	entries, _ := os.ReadDir(parent)
	for _, entry := range entries {
		owner, _, _ := strings.Cut(entry.Name(), "-")
		if pid, err := strconv.Atoi(owner); err == nil && errors.Is(osproc.Kill(pid, 0), syscall.ESRCH) {
			_ = os.RemoveAll(filepath.Join(parent, entry.Name())) // The next call tries again.
		}
	}
}

// Install implements [backup.Tool].
func (t *Tool) Install(ctx context.Context, at backup.Location) (backup.Commands, error) {
	c, err := t.newConfiguration(ctx, at)
	if err != nil {
		return backup.Commands{}, err
	}
	if err := os.MkdirAll(t.cfg.Dir, 0o700); err != nil {
		return backup.Commands{}, err
	}
	if err := c.write(t.cfg.Dir); err != nil {
		return backup.Commands{}, err
	}
	return backup.Commands{
		Archive: scriptCommand(t.cfg.Dir, "push", t.cfg.DataDir) + ` "%p"`,
		Restore: scriptCommand(t.cfg.Dir, "get", t.cfg.DataDir) + ` %f "%p"`,
		Clone: postgres.Method{Name: "pgbackrest",
			Section: map[string]any{"stanza": stanza, "config": filepath.Join(t.cfg.Dir, configName), "managed": true}},
	}, nil
}

// Uninstall implements [backup.Tool].
func (t *Tool) Uninstall(context.Context) error {
	for _, name := range []string{scriptName, configName, serviceName, passwordName} {
		if err := os.Remove(filepath.Join(t.cfg.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// program is an installation of pgBackRest.
type program struct {
	path string
	// minor and patch are the 53 and the 1 of version 2.53.1.
	minor, patch int
}

const oldestMinor = 45

// CheckPostgreSQL returns an error that wraps [backup.ErrToolTooOld] if the installed pgBackRest is known not to support a major
// version of PostgreSQL. Attach finds that out for every version, but only once there is a data directory.
func (t *Tool) CheckPostgreSQL(ctx context.Context, major int) error {
	// These are the first versions with support, according to pgBackRest's release notes.
	first := map[int]program{16: {minor: 46}, 17: {minor: 53, patch: 1}, 18: {minor: 55}, 19: {minor: 59}}[major]
	p, err := t.findProgram(ctx)
	if err == nil && cmp.Or(cmp.Compare(p.minor, first.minor), cmp.Compare(p.patch, first.patch)) < 0 {
		return fmt.Errorf("%w: PostgreSQL %d needs pgBackRest 2.%d.%d or later, but %s is version 2.%d; upgrade it", backup.ErrToolTooOld,
			major, first.minor, first.patch, p.path, p.minor)
	}
	return err
}

// findProgram is called for every use of a location, because the package may be installed or upgraded at any time.
func (t *Tool) findProgram(ctx context.Context) (program, error) {
	if !osproc.Supported {
		return program{}, osproc.ErrUnsupported
	}
	path, err := exec.LookPath(cmp.Or(t.cfg.Program, "pgbackrest"))
	if err != nil {
		return program{}, fmt.Errorf("pgBackRest is not installed: every data member needs the package pgbackrest: %w", err)
	}
	if path, err = filepath.Abs(path); err != nil {
		return program{}, err
	}
	out, err := backrest.Run(ctx, backrest.Invocation{Path: path, Args: []string{"version"}, Timeout: requestTimeout})
	if err != nil {
		return program{}, fmt.Errorf("%s version: %w", path, err)
	}
	var major, minor, patch int
	if parsed, _ := fmt.Sscanf(string(out), "pgBackRest %d.%d.%d", &major, &minor, &patch); parsed < 2 {
		return program{}, fmt.Errorf("cannot parse the version of %s: %q", path, out)
	}
	if major != 2 || minor < oldestMinor {
		return program{}, fmt.Errorf("%s is version %d.%d: pgBackRest 2.%d or a later version 2 is required", path, major, minor,
			oldestMinor)
	}
	return program{path: path, minor: minor, patch: patch}, nil
}
