package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgwal"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
)

// Command implements postgres.Controller. The parameters in postgres.ProtectedParameters and postgres.ForcedParameters
// are passed on the command line, so that no file can override them. For example, with restart_after_crash a primary
// would find standby.signal and come back as a replica.
func (s *Server) Command(ctx context.Context, role postgres.Role) (_ postgres.Command, err error) {
	defer fsutil.WrapError(&err, "command")
	if err := ctx.Err(); err != nil {
		return postgres.Command{}, err
	}
	if role != postgres.RolePrimary && role != postgres.RoleReplica {
		return postgres.Command{}, errors.New("invalid role: expected primary or replica")
	}
	conf := s.conf.LastApplied()
	if conf == nil {
		return postgres.Command{}, errors.New("Configure must be called before Command")
	}
	state, problem, control := s.dir.State()
	if state != postgres.DataReady {
		return postgres.Command{}, fmt.Errorf("%w: %s", postgres.ErrDataDir, cmp.Or(problem, "it is empty"))
	}
	if err := datadir.CheckComplete(s.cfg.DataDir, control); err != nil {
		return postgres.Command{}, err
	}
	if control.CatalogMajor != s.programs.Major() {
		return postgres.Command{}, fmt.Errorf(
			"%w: it was initialized by PostgreSQL %d, but the binaries are version %d", postgres.ErrDataDir,
			control.CatalogMajor, s.programs.Major())
	}
	if role == postgres.RolePrimary && (control.State == postgres.ControlInArchiveRecovery ||
		control.State == postgres.ControlShutDownInRecovery) {
		return postgres.Command{}, fmt.Errorf(
			"%w: it belongs to a standby (%s), and starting it as a primary would not create a new timeline; "+
				"start it as a replica and promote it", postgres.ErrDataDir, control.State)
	}
	if err := datadir.CheckBackupRecovered(control); err != nil && role == postgres.RolePrimary {
		return postgres.Command{}, err
	}
	if err := datadir.RestrictPermissions(s.cfg.DataDir); err != nil {
		return postgres.Command{}, err
	}
	if err := s.checkPagesNotAheadOfWAL(ctx, control, conf.Upstream()); err != nil {
		return postgres.Command{}, err
	}
	env, err := s.preparePostmaster(conf.Parameters)
	if err != nil {
		return postgres.Command{}, err
	}
	if role == postgres.RoleReplica && conf.Upstream().Remote && control.State == postgres.ControlShutDown {
		s.archiver.ArchiveShutdownSegment(ctx, control)
	}
	if err := s.removeAbandonedTimelines(ctx, control, conf.Upstream()); err != nil {
		return postgres.Command{}, err
	}
	if err := timelines.RemoveStaleHistoryFiles(s.dir, control, conf.Upstream().History.Timeline,
		s.conf.ArchiveAccess().HidesHistoryFiles()); err != nil {
		return postgres.Command{}, err
	}
	parameters := conf.Parameters
	if role == postgres.RoleReplica {
		parameters = pgconf.RaiseToPrimaryValues(parameters, control.Settings)
	}
	if err := s.dir.SetStandbySignal(true); err != nil { // The guard removes it for a primary, once it has blocked manual starts.
		return postgres.Command{}, err
	}
	if role == postgres.RoleReplica {
		if err := s.wal.CompleteFirstSegments(ctx, control); err != nil {
			return postgres.Command{}, err
		}
		if err := s.slots.RemoveConflictDetectionSlot(ctx); err != nil {
			return postgres.Command{}, err
		}
	}
	if err := s.slots.OpenGateForPreloadedPlugins(); err != nil {
		return postgres.Command{}, err
	}
	if parameters, err = s.slots.RaiseForStoredSlots(parameters); err != nil {
		return postgres.Command{}, err
	}
	s.serverLog.MarkServerStart(role)
	args := append(s.conf.PostmasterArgs(s.cfg.DataDir, s.dir.ConfigFile(), parameters), conf.IsolationArgs()...)
	return postgres.Command{Path: s.programs.Paths()["postgres"], Args: args, Env: env, Dir: s.cfg.DataDir,
		Log: s.cfg.ServerLog, Primary: role == postgres.RolePrimary, AgentRole: s.Accounts().Superuser.Username}, nil
}

// upstreamHistoryTimeout limits how long a start waits for the history of the upstream.
const upstreamHistoryTimeout = 2 * time.Second

func (s *Server) identifyUpstream(ctx context.Context, up postgres.Upstream) (postgres.TimelineInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, upstreamHistoryTimeout)
	defer cancel()
	return s.remote.Identify(ctx, postgres.Source{Name: up.Name, Host: up.Host, Port: up.Port})
}

// removeAbandonedTimelines removes the empty timelines after the leader's. If that is unknown, all history files are kept,
// because the leader's keeps the standby from replaying archived WAL beyond the switch point.
func (s *Server) removeAbandonedTimelines(ctx context.Context, control datadir.Control, up postgres.Upstream) error {
	if replayed := timelines.LatestInControl(control); up.Host == "" || timelines.LatestInWALDir(s.dir, replayed) == replayed {
		return nil
	}
	leader := up.History.Timeline
	if leader == 0 { // Timeline 1 has no history file, and a restart passes none.
		upstream, err := s.identifyUpstream(ctx, up)
		if isPrimary := err == nil && !upstream.Replica; !isPrimary {
			return nil
		}
		leader = upstream.History.Tip
	}
	return s.wal.RemoveEmptyTimelines(ctx, control, leader)
}

// checkPagesNotAheadOfWAL refuses the start of a crashed primary whose data files are newer than its WAL. That includes a
// start as a standby without an upstream, because such a server can later follow a leader or be promoted without a
// restart.
func (s *Server) checkPagesNotAheadOfWAL(ctx context.Context, control datadir.Control, up postgres.Upstream) error {
	var upstream postgres.TimelineInfo
	if up.Host != "" && pgwal.IsCrashedPrimary(control) {
		// The upstream's history shows how much WAL it received from this server. If the upstream does not respond,
		// CheckPagesNotAheadOfWAL relies only on the flush position that this member has recorded.
		upstream, _ = s.identifyUpstream(ctx, up)
	}
	err := s.wal.CheckPagesNotAheadOfWAL(ctx, control, upstream.History)
	if errors.Is(err, pgwal.ErrPagesAhead) {
		return &postgres.StartError{Err: err, Damaged: true}
	}
	return err
}

// SetStandbySignal implements postgres.StandbySignaler.
func (s *Server) SetStandbySignal(ctx context.Context, present bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return s.dir.SetStandbySignal(present)
}

// preparePostmaster creates the postmaster's temporary directories, clears the lock files that a dead server has left,
// and returns the postmaster's environment.
func (s *Server) preparePostmaster(parameters map[string]string) ([]string, error) {
	// If a variable is repeated, getenv returns the first value.
	env := append(s.client.ReceiverEnv(), programs.ServerEnv(os.Environ())...)
	if arenas, ok := os.LookupEnv("PG_MALLOC_ARENA_MAX"); ok { // Patroni's way to give PostgreSQL another value than its own
		env = slices.DeleteFunc(env, func(kv string) bool { return strings.HasPrefix(kv, "MALLOC_ARENA_MAX=") })
		env = append(env, "MALLOC_ARENA_MAX="+arenas)
	}
	if s.cfg.KerberosService != "" {
		env = append(env, "PGKRBSRVNAME="+s.cfg.KerberosService)
	}
	inFile := pgconf.ReadWithIncludes(s.dir.ConfigFile())
	setting := func(name string) string { return cmp.Or(parameters[name], inFile[name]) }
	// These directories are often on a file system that is empty after a reboot, or in a new Pod.
	socketDirs := pgproc.SocketDirs(s.cfg.DataDir, setting("unix_socket_directories"))
	for _, dir := range socketDirs {
		if err := os.MkdirAll(dir, 0o755); err != nil { // Clients may run as other users.
			return nil, fmt.Errorf("create a directory of unix_socket_directories: %w; create it, or change the parameter", err)
		}
	}
	if dir := setting("stats_temp_directory"); filepath.IsAbs(dir) && s.programs.Major() < 15 {
		_ = os.MkdirAll(dir, 0o700) // PostgreSQL starts without it, and logs the cause.
	}
	lockEnv, err := pgproc.ClearStaleLocks(s.cfg.DataDir, pgproc.SocketLocks(socketDirs, parameters["port"])...)
	return append(env, lockEnv...), err
}
