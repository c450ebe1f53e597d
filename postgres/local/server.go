package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/certs"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/serverlog"
	"github.com/pgregent/pgregent/problem"
)

// The range of supported PostgreSQL major versions.
const (
	minMajor = 14
	maxMajor = 19
)

// Server manages one PostgreSQL server and its data directory. It implements postgres.Controller, which documents the
// concurrency rules.
type Server struct {
	cfg      Config
	log      *slog.Logger
	programs map[string]string // name to path
	version  int               // major version of the programs
	hosts    []string          // listen_addresses
	port     int
	peerHost string // Config.Connect
	peerPort int

	accounts   accounts
	passFileMu sync.Mutex // serializes writes of the WAL receiver's password file

	observer  sqlObserver  // persistent connections and cached state
	files     fileObserver // reads pg_control and markers concurrently with the status query
	fileCache atomic.Pointer[cachedFiles]

	crashCleanup sync.Once      // runs cleanUpAfterCrash
	removing     sync.WaitGroup // background deletions started by cleanUpAfterCrash

	certificates *certs.Watcher

	serverLog *serverlog.Log
	slots     slotState

	lockout     lockout
	streamError streamError
	streamGrace time.Duration // the constant of that name; shorter in tests

	lastMatch       atomic.Pointer[timelineMatch] // see conflictingTimeline
	mu              sync.Mutex
	configured      *appliedConfig    // what the last Configure wrote
	archived        archivedFiles     // progress of Archive
	listing         atomic.Bool       // archive_status is being read
	replicas        []string          // addresses from which replicas stream
	settingProblems []problem.Problem // the last result of statusRow.durabilityProblems
	sessionProblem  string            // why the agent's regular session is rejected
	syncVerifiedPID int               // PID of the postmaster under which a commit was seen waiting for a standby
	stale           bool              // the running server may not have loaded the current files

	// Validation state of the settings. Only the serialized methods use it.
	history   *settingsHistory
	proven    string // digest of the running configuration, under which the agent can log in
	provenFor int    // the accounts version for which lockouts were last retried
	// readable is the digest of the startup items that last passed a dry run.
	readable      string
	needsStart    map[string]bool // parameters that require a restart
	dryRunTimeout time.Duration   // dryRunTimeout; shorter in tests

	recoveryCommandIdle atomic.Bool // see watchRecoveryCommand
}

var _ postgres.Controller = (*Server)(nil)

// Open validates the configuration and the PostgreSQL programs, and returns a Server. It changes nothing, and the data
// directory may be missing. It runs "postgres --version" and returns within seconds. Errors name the Config field and
// the remedy. On systems other than Linux, the error matches [errors.ErrUnsupported].
func Open(cfg Config) (*Server, error) {
	if !osproc.Supported {
		return nil, fmt.Errorf("local: manage a PostgreSQL server: %w", osproc.ErrUnsupported)
	}
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	if os.Geteuid() == 0 {
		return nil, errors.New("local: PostgreSQL cannot run as root: run pgregent as the user that owns the data directory")
	}
	s := &Server{cfg: cfg, log: cfg.Log, stale: true, programs: map[string]string{}, dryRunTimeout: dryRunTimeout}
	s.streamGrace = serverlog.StreamGrace
	s.hosts, s.port, _ = splitListen(cfg.Listen) // withDefaults has validated both
	s.peerHost, s.peerPort, _ = splitHostPort(cfg.Connect)
	if err := s.findPrograms(); err != nil {
		return nil, fmt.Errorf("local: %w", err)
	}
	if err := s.checkDataDir(); err != nil {
		return nil, fmt.Errorf("local: %w", err)
	}
	s.accounts.replace(cfg.accounts())
	s.observer.init()
	s.files = fileObserver{s: s, sem: make(chan struct{}, 1)}
	s.serverLog = serverlog.New(cfg.ServerLog, cfg.DataDir)
	s.certificates = certs.NewWatcher(cfg.DataDir, cfg.Now, cfg.Log)
	return s, nil
}

// Close closes the persistent connections and leaves the server running. It may be called more than once.
func (s *Server) Close() error {
	s.observer.close()
	return nil
}

// Capabilities implements postgres.Controller. A Server has all of them.
func (s *Server) Capabilities() postgres.Capabilities { return postgres.AllCapabilities(s) }

// Paths implements postgres.Controller.
func (s *Server) Paths() postgres.Paths {
	u := url.URL{Scheme: "postgres", Host: net.JoinHostPort(s.peerHost, strconv.Itoa(s.peerPort)),
		Path: "/" + s.cfg.Database}
	return postgres.Paths{DataDir: s.cfg.DataDir, StateDir: s.cfg.StateDir, ConnURL: u.String()}
}

// findPrograms locates all programs, so that a missing one is reported at startup and not during a failover.
func (s *Server) findPrograms() error {
	names := []string{"postgres", "initdb", "pg_basebackup", "pg_rewind", "pg_waldump", "pg_verifybackup"}
	for _, name := range names {
		file := cmp.Or(s.cfg.BinNames[name], name)
		if s.cfg.BinDir != "" && !filepath.IsAbs(file) {
			file = filepath.Join(s.cfg.BinDir, file)
		}
		path, err := exec.LookPath(file)
		switch {
		case err == nil:
			s.programs[name] = path
		case name == "pg_verifybackup":
			s.log.Warn("pg_verifybackup not found; base backups will not be verified", "bin_dir",
				s.cfg.BinDir)
		case s.cfg.BinDir != "":
			return fmt.Errorf("BinDir %s does not contain %s: set BinDir to the bin directory of a PostgreSQL server installation: %w",
				s.cfg.BinDir, filepath.Base(file), err)
		default:
			return fmt.Errorf("%s not found in PATH: set BinDir to the bin directory of a PostgreSQL server installation: %w", file, err)
		}
	}
	names = append(names, "pg_ctl", "pg_controldata", "pg_isready") // accepted for Patroni compatibility, never run
	for name := range s.cfg.BinNames {
		if !slices.Contains(names, name) {
			return fmt.Errorf("BinNames has the unknown program %q: remove it", name)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, err := s.run(ctx, tool{program: "postgres", args: []string{"--version"}})
	if err != nil {
		return fmt.Errorf("determine the PostgreSQL version: %w", err)
	}
	s.version, err = parseMajor(out.stdout)
	if err != nil {
		return fmt.Errorf("%s: %w", s.programs["postgres"], err)
	}
	if s.version < minMajor || s.version > maxMajor {
		return fmt.Errorf("%s is PostgreSQL %d: versions %d to %d are supported", s.programs["postgres"], s.version,
			minMajor, maxMajor)
	}
	return nil
}

// parseMajor reads "postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)", also "18beta1".
func parseMajor(text string) (major int, err error) {
	var skip string
	if _, err := fmt.Sscan(text, &skip, &skip, &major); err != nil {
		return 0, fmt.Errorf("cannot parse version %q", strings.TrimSpace(text))
	}
	return major, nil
}

// checkDataDir rejects a data directory of another major version or another owner.
func (s *Server) checkDataDir() error {
	info, err := os.Stat(s.cfg.DataDir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("DataDir: %w", err)
	}
	if !info.IsDir() {
		return fmt.Errorf("DataDir %s is not a directory", s.cfg.DataDir)
	}
	if uid := fsutil.OwnerOf(info); uid != os.Geteuid() {
		return fmt.Errorf("DataDir %s is owned by uid %d, but pgregent runs as uid %d: run it as the owner",
			s.cfg.DataDir, uid, os.Geteuid())
	}
	major, err := readMajor(s.cfg.DataDir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("DataDir: %w", err)
	}
	if major != s.version {
		return fmt.Errorf("DataDir %s was initialized by PostgreSQL %d, but BinDir has PostgreSQL %d: "+
			"set BinDir to the binaries of version %d", s.cfg.DataDir, major, s.version, major)
	}
	return nil
}

// readMajor reads PG_VERSION.
func readMajor(dir string) (int, error) {
	data, err := fsutil.ReadHead(filepath.Join(dir, "PG_VERSION"), fsutil.SmallFile)
	if err != nil {
		return 0, err
	}
	major, err := strconv.Atoi(strings.TrimSpace(string(data)))
	if err != nil {
		return 0, fmt.Errorf("%w: PG_VERSION in %s contains no version number: %w", errNotACluster, dir, err)
	}
	return major, nil
}
