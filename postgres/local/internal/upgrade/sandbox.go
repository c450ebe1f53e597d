package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/pg/pgenv"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
	"github.com/pgregent/pgregent/postgres/local/internal/serverlog"
)

// sandboxPort is the port of the temporary servers of an upgrade. It only names their socket; they do not listen on
// TCP.
const sandboxPort = "50432"

// cluster is a data directory with the programs that run it.
type cluster struct {
	dataDir string
	binDir  string
	major   int
	// original marks the member's own old cluster, which must survive a rollback. The others are disposable until they
	// are complete.
	original bool
}

func (l layout) newCluster() cluster {
	return cluster{dataDir: l.newDir(), binDir: l.newBin, major: l.to}
}

// sandbox configures the temporary servers that pg_upgrade or this package starts during an upgrade, one at a time.
// They have the member's settings, but listen only on a socket in a directory that no other user can enter, and neither
// archive nor replicate.
type sandbox struct {
	u       *Upgrader
	oldInfo oldClusterInfo
	dir     string // holds the socket and the configuration files
}

// safePathPattern matches a path that is short enough for a socket, and that survives the two shells through which
// pg_upgrade passes server options.
var safePathPattern = regexp.MustCompile(`^[\w/.+-]{1,60}$`)

// newSandbox creates the directory of a sandbox, in work if possible. close removes it.
func (u *Upgrader) newSandbox(p oldClusterInfo, work string) (*sandbox, error) {
	var dir string
	var err error
	// A container with a read-only root file system still has a writable /dev/shm.
	for _, parent := range []string{work, os.TempDir(), "/tmp", "/dev/shm"} {
		if dir == "" && safePathPattern.MatchString(parent) {
			dir, err = os.MkdirTemp(parent, "pgregent")
		}
	}
	if err != nil {
		return nil, fmt.Errorf("create a socket directory: %w; set TMPDIR to a writable directory", err)
	}
	s := &sandbox{u: u, oldInfo: p, dir: dir}
	err = errors.Join(s.writeSettings(), s.writeFile("pg_hba.conf", "local all all trust\n"), s.writeFile("pg_ident.conf", ""))
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// writeSettings writes the configuration file of the temporary servers.
func (s *sandbox) writeSettings() error {
	settings := maps.Clone(s.oldInfo.FileSettings)
	delete(settings, "data_directory")
	delete(settings, "max_slot_wal_keep_size") // early releases of 17 reject it in binary upgrade mode
	return s.writeFile("postgresql.conf", pgconf.FormatAutoConf(settings))
}

func (s *sandbox) writeFile(name, content string) error {
	return os.WriteFile(filepath.Join(s.dir, name), []byte(content), 0o600)
}

func (s *sandbox) close() { _ = os.RemoveAll(s.dir) }

// serverOptions returns the command line options for a temporary server on the cluster c. They take precedence over
// postgresql.auto.conf. No value needs quoting.
func (s *sandbox) serverOptions(c cluster) []string {
	settings := map[string]string{
		"config_file": filepath.Join(s.dir, "postgresql.conf"),
		"hba_file":    filepath.Join(s.dir, "pg_hba.conf"),
		"ident_file":  filepath.Join(s.dir, "pg_ident.conf"),
		"port":        sandboxPort, "listen_addresses": "", "unix_socket_directories": s.dir, "unix_socket_group": "",
		"ssl": "off", "external_pid_file": "",
		"logging_collector": "off", "log_destination": "stderr", "lc_messages": "C",
		"shared_buffers": "128MB", "huge_pages": "off", "min_dynamic_shared_memory": "0",
		"autovacuum": "off", "pg_prewarm.autoprewarm": "off",
		"statement_timeout": "0", "lock_timeout": "0", "idle_session_timeout": "0",
		"idle_in_transaction_session_timeout": "0", "default_transaction_read_only": "off",
		"synchronous_standby_names": "", "max_slot_wal_keep_size": "-1",
	}
	maps.Copy(settings, s.oldInfo.ProtectedSettings)
	// Nothing may write to a table. Before version 17, an apply worker commits even in binary upgrade mode, and so can the
	// worker of an extension. The standbys would lack its rows, and the new cluster would reuse its transaction IDs.
	settings["max_logical_replication_workers"] = "0"
	settings["max_worker_processes"] = "0"
	if locks := s.oldInfo.Locks; locks.IsCrowded() { // This server has fewer processes.
		maps.Copy(settings, locks.Enlargement(c.major))
	}
	if c.major >= 17 {
		settings["event_triggers"] = "off" // login triggers
		settings["transaction_timeout"] = "0"
		settings["synchronized_standby_slots"] = ""
	}
	if c.original {
		// With archive_mode off, a checkpoint would remove the segments that are still to be archived.
		settings["archive_command"] = ""
		if c.major >= 15 {
			settings["archive_library"] = ""
		}
	} else {
		// WAL of a cluster that is rolled back would occupy file names in the archive that the old cluster needs.
		settings["archive_mode"] = "off"
		settings["fsync"] = "off" // syncCluster flushes everything afterwards
	}
	var options []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		options = append(options, "-c", name+"="+settings[name])
	}
	return options
}

// connector connects to the temporary server that runs on the cluster c. Its sessions start with the given settings.
func (s *sandbox) connector(c cluster, settings map[string]string) pgsql.Connector {
	return func(ctx context.Context, database string) (*pgconn.PgConn, error) {
		config, err := pgenv.ParseConfig("host=" + s.dir + " port=" + sandboxPort)
		if err != nil {
			return nil, err
		}
		config.User = s.oldInfo.InstallUser
		config.Database = cmp.Or(database, "template1")
		config.RuntimeParams = pgclient.SessionSettings(c.major)
		config.RuntimeParams["client_encoding"] = "UTF8"
		maps.Copy(config.RuntimeParams, settings)
		return pgconn.ConnectConfig(ctx, config)
	}
}

// withTemporaryServer runs a temporary server on the cluster c in binary upgrade mode while it calls f. options are
// added to its command line. The server is shut down cleanly, even if ctx has ended.
func (s *sandbox) withTemporaryServer(ctx context.Context, c cluster, f func(pgsql.Connector) error, options ...string) error {
	args := slices.Concat([]string{"-D", c.dataDir, "-b"}, s.serverOptions(c), options)
	// Remove the postmaster.pid of a killed server, which would be mistaken for that of the server started here.
	if err := atomicfile.Remove(filepath.Join(c.dataDir, "postmaster.pid")); err != nil {
		return err
	}
	serverCtx, kill := context.WithCancel(context.WithoutCancel(ctx))
	defer kill()
	var out programs.Output
	var exitErr error
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		out, exitErr = s.u.runTagged(serverCtx, programs.Invocation{Program: filepath.Join(c.binDir, "postgres"), Args: args,
			IsPostmaster: true})
	}()
	pid, err := awaitServerStart(ctx, c.dataDir, exited)
	if err == nil {
		err = f(s.connector(c, nil))
	}
	if pid == 0 {
		kill()
	} else {
		_ = osproc.Kill(pid, syscall.SIGINT) // it may have exited
	}
	timeout := time.AfterFunc(stopTimeout, kill)
	defer timeout.Stop()
	<-exited
	if errors.Is(err, postgres.ErrNotRunning) || err == nil && exitErr != nil {
		log := strings.ReplaceAll(out.Stderr, s.dir+"/", "a copy of ")
		return fmt.Errorf("the temporary server of PostgreSQL %d failed: %s", c.major, serverlog.StartupError(log))
	}
	return err
}

// awaitServerStart waits until the server in dataDir has started, and returns its process ID as far as it is known.
func awaitServerStart(ctx context.Context, dataDir string, exited <-chan struct{}) (pid int, err error) {
	for {
		file, _ := pgproc.ReadRawPIDFile(dataDir) // it may be incomplete
		if file.Status == "ready" || file.Status == "standby" {
			return file.PID, nil
		}
		select {
		case <-exited:
			return 0, postgres.ErrNotRunning
		case <-ctx.Done():
			return file.PID, context.Cause(ctx)
		case <-time.After(pollInterval):
		}
	}
}
