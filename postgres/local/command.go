package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"

	"github.com/pgregent/pgregent/internal/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
)

// Command implements postgres.Controller. Protected and forced parameters are passed on the command line, so that no
// file can override them. For example, with restart_after_crash a primary would find standby.signal and come back as a
// replica.
func (s *Server) Command(ctx context.Context, role postgres.Role) (_ postgres.Command, err error) {
	defer op.Wrap(&err, "command")
	if err := ctx.Err(); err != nil {
		return postgres.Command{}, err
	}
	if role != postgres.RolePrimary && role != postgres.RoleReplica {
		return postgres.Command{}, errors.New("invalid role: expected primary or replica")
	}
	s.mu.Lock()
	conf := s.configured
	s.mu.Unlock()
	if conf == nil {
		return postgres.Command{}, errors.New("Configure must be called before Command")
	}
	state, problem, control := s.dataState()
	if state != postgres.DataReady {
		return postgres.Command{}, fmt.Errorf("%w: %s", postgres.ErrDataDir, cmp.Or(problem, "it is empty"))
	}
	if err := mustBeComplete(s.cfg.DataDir, control); err != nil {
		return postgres.Command{}, err
	}
	if control.CatalogMajor != s.version {
		return postgres.Command{}, fmt.Errorf(
			"%w: it was initialized by PostgreSQL %d, but the binaries are version %d", postgres.ErrDataDir,
			control.CatalogMajor, s.version)
	}
	if role == postgres.RolePrimary && (control.State == postgres.ControlInArchiveRecovery ||
		control.State == postgres.ControlShutDownInRecovery) {
		return postgres.Command{}, fmt.Errorf(
			"%w: it belongs to a standby (%s), and starting it as a primary would not create a new timeline; "+
				"start it as a replica and promote it", postgres.ErrDataDir, control.State)
	}
	if err := checkRecovered(control); err != nil && role == postgres.RolePrimary {
		return postgres.Command{}, err
	}
	env, err := s.commandEnv()
	if err != nil {
		return postgres.Command{}, err
	}
	if role == postgres.RoleReplica && conf.change.up.Remote && control.State == postgres.ControlShutDown {
		s.archiveLast(ctx, control)
	}
	parameters := conf.parameters
	if role == postgres.RoleReplica {
		parameters = pgconf.RaiseToPrimary(parameters, control.Settings)
	}
	if err := s.setStandbySignal(role == postgres.RoleReplica); err != nil {
		return postgres.Command{}, err
	}
	s.serverLog.Begin(role)
	return postgres.Command{Path: s.programs["postgres"],
		Args: s.commandArgs(s.cfg.DataDir, s.configFile(), parameters), Env: env, Dir: s.cfg.DataDir,
		Log: s.cfg.ServerLog}, nil
}

func (s *Server) commandArgs(dataDir, configFile string, parameters map[string]string) []string {
	args := []string{"-D", dataDir, "--config_file=" + configFile}
	for _, name := range []string{"listen_addresses", "port", "cluster_name"} {
		args = append(args, "--"+name+"="+parameters[name])
	}
	for _, p := range postgres.ProtectedParameters() {
		if !p.FileOnly {
			args = append(args, "--"+p.Name+"="+parameters[p.Name])
		}
	}
	for _, h := range postgres.ForcedParameters() {
		if s.version >= h.Since {
			args = append(args, "--"+h.Name+"="+h.Value)
		}
	}
	return args
}

// commandEnv returns the postmaster's environment. If postmaster.pid names an unrelated process, PG_GRANDPARENT_PID
// tells PostgreSQL to ignore it. PostgreSQL would otherwise refuse to start because of a reused PID or a zombie, which
// a container's init process may be slow to reap.
func (s *Server) commandEnv() ([]string, error) {
	env := serverEnv(os.Environ())
	if s.cfg.KerberosService != "" {
		env = append(env, "PGKRBSRVNAME="+s.cfg.KerberosService)
	}
	p, err := pgproc.ReadPID(s.cfg.DataDir)
	if errors.Is(err, pgproc.ErrInvalidPID) {
		return nil, fmt.Errorf("%w: %s contains no valid PID; remove the file if PostgreSQL is not running in that directory",
			postgres.ErrDataDir, s.data("postmaster.pid"))
	}
	if err != nil {
		return nil, err
	}
	if !pgproc.IsPostmaster(p.PID, s.cfg.DataDir) && p.PID > 0 && osproc.Kill(p.PID, 0) != syscall.ESRCH {
		env = append(env, "PG_GRANDPARENT_PID="+strconv.Itoa(p.PID))
	}
	return env, nil
}
