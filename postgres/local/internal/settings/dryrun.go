package settings

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
	"github.com/pgregent/pgregent/postgres/local/internal/serverlog"
)

// dryRunTimeout bounds one PostgreSQL invocation of a dry run. A library that hangs on load would hang the server too.
const dryRunTimeout = 10 * time.Second

// bisectTimeout bounds the invocations after one has hung, because a user is waiting while the culprit is bisected.
const bisectTimeout = 3 * time.Second

// dryRun tests a configuration by starting PostgreSQL in a scratch directory that contains only a copy of
// pg_control. PostgreSQL validates the settings, loads libraries and certificates, and exits when it finds no data. It
// never listens on a reachable address and does not affect the running server.
type dryRun struct {
	m       *Manager
	role    postgres.Role
	paths   configPaths
	name    string // distinguishes the files of concurrent dry runs
	dir     string
	timeout time.Duration // for one invocation

	logWarnings bool // see postgres.Settings.LogWarnings
}

// newDryRun creates the scratch directory. close removes it.
func (m *Manager) newDryRun(c *configureCall, name string) (*dryRun, error) {
	r := &dryRun{m: m, role: c.role, paths: c.paths, name: name, dir: filepath.Join(m.dir.StateDir, name),
		timeout: m.DryRunTimeout, logWarnings: c.settings.LogWarnings}
	r.close() // remove the leftovers of a killed agent
	for _, dir := range []string{"global", "pg_notify", "pg_dynshmem"} {
		if err := os.MkdirAll(filepath.Join(r.dir, dir), 0o700); err != nil {
			return nil, fmt.Errorf("create preflight check directory: %w", err)
		}
	}
	for _, file := range []string{"PG_VERSION", "global/pg_control"} {
		content, err := os.ReadFile(m.dir.Join(file))
		if err == nil {
			err = os.WriteFile(filepath.Join(r.dir, file), content, 0o600)
		}
		if err != nil {
			r.close()
			return nil, err
		}
	}
	if _, err := atomicfile.WriteIfChanged(filepath.Join(r.dir, m.dir.SyncStandbysFileName()), nil, 0o600); err != nil {
		return nil, err
	}
	return r, r.linkUserFiles()
}

// linkUserFiles links certificates, keys and other files that settings may name relative to the data directory.
func (r *dryRun) linkUserFiles() error {
	entries, err := os.ReadDir(r.m.dir.Path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		own := strings.HasPrefix(name, "pg_") || strings.HasPrefix(name, "postmaster.") ||
			strings.HasPrefix(name, "postgresql.") || strings.HasPrefix(name, ".s.PGSQL.") ||
			strings.HasSuffix(name, ".signal") || slices.Contains([]string{"base", "global", "PG_VERSION",
			"backup_label", "tablespace_map"}, name)
		if !own {
			if err := os.Symlink(r.m.dir.Join(name), filepath.Join(r.dir, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *dryRun) close() {
	_ = os.RemoveAll(r.dir) // the next dry run removes any leftovers
	for _, name := range []string{"pg_hba.conf", "pg_ident.conf"} {
		_ = os.Remove(r.accessFilePath(name))
	}
}

// accessFilePath returns the path for a test copy of an access file. It is in ConfigDir, so that relative includes resolve.
func (r *dryRun) accessFilePath(name string) string {
	return filepath.Join(r.m.dir.ConfigDir, "."+name+"."+r.name)
}

// run tests a configuration. It is a configCheck.
func (r *dryRun) run(ctx context.Context, p configItems) (reason string, err error) {
	if why := checkReplicationTimeouts(p); why != "" {
		return why, nil
	}
	destination := cmp.Or(p.effectiveValue("log_destination"), "stderr")
	if why := pgconf.WhyWarningsAreNotLogged(p.effectiveValue("log_min_messages"), destination); why != "" && r.logWarnings {
		return why, nil
	}
	parameters, err := r.writeFilesAndBuildParameters(p)
	if err != nil {
		return "", err
	}
	sharedMemory, reason, err := r.loadLibraries(ctx, p, parameters)
	if reason != "" || err != nil {
		return reason, err
	}
	if sharedMemory > 0 {
		if why := r.m.checkSharedMemory(sharedMemory, r.needsHugePages(ctx, p, parameters)); why != "" {
			return why, nil
		}
	}
	key := r.m.itemsReadAtStart(ctx, p).digest()
	if r.m.passedStartupDigest == key {
		return "", nil
	}
	if reason, err := r.startWithoutData(ctx, parameters); reason != "" || err != nil {
		return reason, err
	}
	if why := r.m.checkHBALockout(p); why != "" {
		return why, nil
	}
	r.m.passedStartupDigest = key
	return "", nil
}

// writeFilesAndBuildParameters writes the files of a configuration, and returns the parameters for the command line.
func (r *dryRun) writeFilesAndBuildParameters(p configItems) (parameters map[string]string, _ error) {
	parameters = p.parameters()
	if r.role == postgres.RoleReplica {
		c, err := datadir.ReadControl(r.m.dir.Path)
		if err != nil {
			return nil, err
		}
		parameters = pgconf.RaiseToPrimaryValues(parameters, c.Settings)
	}
	return parameters, r.writeFiles(p)
}

// loadLibraries makes PostgreSQL parse the settings and load the preloaded libraries. sharedMemory is the number of bytes that
// the server would allocate, or 0 if that is unknown.
func (r *dryRun) loadLibraries(ctx context.Context, p configItems, parameters map[string]string) (sharedMemory uint64,
	reason string, err error) {
	variable := "shared_memory_size"
	if r.m.programs.Major() < 15 {
		variable = "config_file"
	}
	out, reason, err := r.runPostgres(ctx, parameters, "-C", variable)
	if libraries := sessionPreloadLibraries(p); libraries != "" && reason == "" && err == nil {
		// This needs a start, because -C suppresses the warnings about invalid values of the libraries' parameters.
		reason, err = r.startWithoutData(ctx, parameters, "--shared_preload_libraries="+libraries)
	}
	megabytes, _ := strconv.ParseUint(strings.TrimSpace(out.Stdout), 10, 40)
	return megabytes << 20, reason, err
}

// hugePagesPattern matches a line that sets huge_pages or includes a file that might.
var hugePagesPattern = regexp.MustCompile(`(?m)^\s*(huge_pages|include)`)

// needsHugePages reports whether the configuration requires huge pages.
func (r *dryRun) needsHugePages(ctx context.Context, p configItems, parameters map[string]string) bool {
	if p["huge_pages"]+p[itemAlterSystem+"huge_pages"] == "" && !hugePagesPattern.MatchString(p[itemBase]) {
		return false
	}
	out, _, _ := r.runPostgres(ctx, parameters, "-C", "huge_pages") // an earlier invocation has reported any error
	return strings.TrimSpace(out.Stdout) == "on"
}

// sessionPreloadLibraries returns the libraries that every new session would load.
func sessionPreloadLibraries(p configItems) string {
	var all []string
	for _, name := range []string{"session_preload_libraries", "local_preload_libraries"} {
		for library := range strings.SplitSeq(p.effectiveValue(name), ",") {
			library = strings.Trim(strings.TrimSpace(library), `"`)
			if library != "" && name == "local_preload_libraries" && !strings.Contains(library, "/") {
				library = "$libdir/plugins/" + library
			}
			if library != "" {
				all = append(all, library)
			}
		}
	}
	return strings.Join(all, ",")
}

// startWithoutData validates the TLS files, pg_hba.conf and pg_ident.conf. That requires starting a server, with minimal
// memory, up to the point where it looks for pg_wal. The arguments in more override all others.
func (r *dryRun) startWithoutData(ctx context.Context, parameters map[string]string, more ...string) (reason string, err error) {
	small := maps.Clone(parameters)
	maps.Copy(small, map[string]string{"max_connections": "10", "max_wal_senders": "0",
		"max_prepared_transactions": "0", "max_locks_per_transaction": "10",
		"max_replication_slots": "0", "listen_addresses": "", "wal_level": "replica"})
	args := []string{"--shared_buffers=128kB", "--huge_pages=off", "--unix_socket_directories=.",
		"--superuser_reserved_connections=0",
		"--dynamic_shared_memory_type=mmap", // /dev/shm is not writable everywhere
		"--archive_mode=off"}
	if r.m.programs.Major() >= 15 { // on older versions, only this invocation loads them
		args = append(args, "--shared_preload_libraries=")
	}
	if r.m.programs.Major() >= 16 {
		args = append(args, "--reserved_connections=0")
	}
	out, reason, err := r.runPostgres(ctx, small, append(args, more...)...)
	if err != nil {
		return "", err
	}
	if !strings.Contains(out.Stderr, `"pg_wal" does not exist`) {
		return cmp.Or(reason, "PostgreSQL exited during startup"), nil
	}
	if found := identErrorPattern.FindStringSubmatch(out.Stderr); found != nil {
		return "pg_ident.conf: " + serverlog.StripPositionsAndSecrets(found[1]), nil
	}
	if found := invalidValuePattern.FindStringSubmatch(out.Stderr); found != nil {
		return serverlog.StripPositionsAndSecrets(found[1]), nil
	}
	return "", nil
}

// invalidValuePattern matches the warning with which PostgreSQL ignores an invalid value when a library defines the parameter.
var invalidValuePattern = regexp.MustCompile(`WARNING:\s+(.*(?:(?:invalid value|valid range) for parameter|requires a Boolean).*)`)

// identErrorPattern matches errors in pg_ident.conf. PostgreSQL only logs them, starts anyway, and ignores the file.
var identErrorPattern = regexp.MustCompile(`LOG:\s+((?:missing entry|multiple values in ident|could not open usermap|could not open file|invalid regular expression).*)`)

// runPostgres runs postgres in the scratch directory. reason is its error message if it fails.
func (r *dryRun) runPostgres(ctx context.Context, parameters map[string]string, more ...string) (out programs.Output,
	reason string, err error) {
	call, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	args := append(r.m.PostmasterArgs(r.dir, filepath.Join(r.dir, "postgresql.conf"), parameters),
		"--data_directory="+r.dir, "--external_pid_file=",
		"--logging_collector=off", "--log_destination=stderr", "--log_min_messages=warning",
		"--log_error_verbosity=default", "--lc_messages=C", "--fsync=off")
	out, err = r.m.programs.Run(call, programs.Invocation{Program: "postgres", Args: append(args, more...), Dir: r.dir})
	var exit *exec.ExitError
	switch {
	case err == nil:
		return out, "", nil
	case ctx.Err() != nil:
		return out, "", err
	case call.Err() != nil:
		reason = fmt.Sprintf("PostgreSQL hangs for more than %v with this setting", r.timeout)
		r.timeout = min(r.timeout, bisectTimeout)
		return out, reason, nil
	case errors.As(err, &exit):
		return out, serverlog.StartupError(out.Stderr), nil
	case errors.Is(err, syscall.E2BIG): // The settings on the command line exceed a limit of the kernel.
		return out, "the value is too long; Linux limits a command-line argument to 32 pages, usually 128 kB", nil
	}
	return out, "", err
}

// writeFiles writes the configuration files for the dry run.
func (r *dryRun) writeFiles(p configItems) error {
	f := postgresqlConfInputs{parameters: p.parameters(), recovery: p.itemsUnderPrefix(itemRecovery)}
	var err error
	if f.include, err = r.pathForFileItem(p, itemBase, r.paths.baseConf, filepath.Join(r.dir, "base.conf")); err != nil {
		return err
	}
	if f.hba, err = r.pathForFileItem(p, itemHBA, r.paths.hba, r.accessFilePath("pg_hba.conf")); err != nil {
		return err
	}
	if f.ident, err = r.pathForFileItem(p, itemIdent, r.paths.ident, r.accessFilePath("pg_ident.conf")); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(r.dir, "postgresql.auto.conf"), []byte(pgconf.FormatAutoConf(p.itemsUnderPrefix(itemAlterSystem))),
		0o600); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.dir, "postgresql.conf"), []byte(r.m.renderConf(f)), 0o600)
}

// pathForFileItem returns the path to use for a file item. That is effective if the item is absent or the file already
// has its content. Otherwise pathForFileItem writes the content to the alternative path.
func (r *dryRun) pathForFileItem(p configItems, part, effective, otherwise string) (string, error) {
	content, ok := p[part]
	if !ok && part == itemBase {
		return "", nil
	}
	if !ok {
		return effective, nil
	}
	if now, err := os.ReadFile(effective); err == nil && string(now) == content {
		return effective, nil
	}
	return otherwise, os.WriteFile(otherwise, []byte(content), 0o600)
}
