package clone

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/cmdline"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// scriptServerStopTimeout limits the shutdown of a script's server if RemoteStallTimeout does not.
const scriptServerStopTimeout = 30 * time.Minute

// RunUserCommand runs a user's clone or bootstrap command. If it fails, none of its processes survive the call. If it
// succeeds, its background processes keep running until KillScriptProcesses is called: a script may leave pg_receivewal
// behind to collect WAL until the replica streams.
func (cl *Cloner) RunUserCommand(ctx context.Context, line string, args, env []string) error {
	words, err := cmdline.Parse(line)
	if err != nil {
		return err
	}
	_, err = cl.programs.Run(ctx, programs.Invocation{Program: words[0], Args: append(words[1:], args...), Dir: ".", IsUserProgram: true, EchoOutput: true,
		Env: append(env, cl.scriptTagEnv()), StallTimeout: cl.programs.RemoteStallTimeout, ProgressDir: cl.dir.Path})
	if err != nil {
		return errors.Join(err, cl.KillScriptProcesses())
	}
	return nil
}

// StopScriptServer performs a fast shutdown of a server that a script left running in the data directory, and reports
// whether there was one. Such a server must not keep running, because the guard, which stops PostgreSQL when the leader
// lease is lost, controls only servers that it has started.
func (cl *Cloner) StopScriptServer(ctx context.Context) (wasRunning bool, err error) {
	pid, err := cl.dir.PostmasterPID()
	if errors.Is(err, postgres.ErrNotRunning) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	cl.log.InfoContext(ctx, "stopping the PostgreSQL server that the script left running", "pid", pid)
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(cl.programs.RemoteStallTimeout, scriptServerStopTimeout))
	defer cancel()
	_ = osproc.Kill(pid, syscall.SIGINT) // it may have exited
	for cl.dir.MayBeRunning() {
		if err := osproc.Sleep(ctx, 50*time.Millisecond); err != nil {
			return true, fmt.Errorf("stop the server that the script left running (PID %d): %w", pid, err)
		}
	}
	return true, nil
}

// KillScriptProcesses kills the processes left by scripts: background children, or all descendants if the agent was
// killed. They could write to a data directory that is about to be replaced.
func (cl *Cloner) KillScriptProcesses() error {
	const timeout = 10 * time.Second
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		left := pgproc.FindPIDsByEnv(cl.scriptTagEnv())
		if len(left) == 0 {
			return nil
		}
		for _, pid := range left {
			_ = osproc.Kill(pid, syscall.SIGKILL) // it may have exited
		}
		if time.Since(began) > timeout {
			return fmt.Errorf("cannot kill process %d, which a script left running and which may still write to %s",
				left[0], cl.dir.Path)
		}
	}
}

// scriptTagEnv returns the environment variable that tags every process started by a script. It includes the member's name,
// because a member in another container on this machine may have the same data directory path.
func (cl *Cloner) scriptTagEnv() string {
	return "PGREGENT_FILLS=" + cl.dir.Path + " of " + cl.cfg.Name + " in " + cl.cfg.Scope
}
