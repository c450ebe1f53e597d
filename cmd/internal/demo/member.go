package demo

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// member stands for one machine.
type member struct {
	name, dir       string
	pgPort, apiPort int
	pid             int // of its latest agent
}

func (m *member) configFile() string { return filepath.Join(m.dir, "pgregent.yml") }

func (m *member) logFile() string { return m.dir + ".log" }

func (m *member) url() string { return fmt.Sprintf("https://127.0.0.1:%d", m.apiPort) }

// start runs cmd as the member's agent. It gets its own session, so that Ctrl-C reaches only the demo.
func (m *member) start(cmd *exec.Cmd) error {
	log, err := os.OpenFile(m.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr.Setsid = true
	cmd.SysProcAttr.Pdeathsig = syscall.SIGTERM // in case the demo is killed
	if err := cmd.Start(); err != nil {
		return err
	}
	m.pid = cmd.Process.Pid
	return cmd.Process.Release() // startOrphanReaper waits for it
}

func (m *member) isRunning() bool { return slices.Contains(children(os.Getpid()), m.pid) }

// stop shuts the member down gracefully.
func (m *member) stop(ctx context.Context) error {
	if err := syscall.Kill(m.pid, syscall.SIGTERM); err != nil {
		return err
	}
	return await(ctx, m.name+" to stop", func() (bool, error) { return !m.isRunning(), nil })
}

// killAllProcesses kills all the member's processes. It freezes them first, so that none reacts to the end of another.
func (m *member) killAllProcesses(ctx context.Context) error {
	signalAll(memberProcesses(m.dir), syscall.SIGSTOP)
	return await(ctx, "the processes of "+m.name+" to exit", func() (bool, error) {
		pids := memberProcesses(m.dir)
		signalAll(pids, syscall.SIGKILL)
		return len(pids) == 0 && !m.isRunning(), nil
	})
}

// postmasterPIDs returns the PID of the member's postmaster, or nothing if it is not running.
func (m *member) postmasterPIDs() []int {
	text, _ := os.ReadFile(filepath.Join(m.dir, "data", "postmaster.pid"))
	line, _, _ := strings.Cut(string(text), "\n")
	return slices.DeleteFunc(memberProcesses(m.dir), func(pid int) bool { return strconv.Itoa(pid) != line })
}

// killPostgres kills the postmaster and waits until its backends, which can still commit, have exited too.
func (m *member) killPostgres(ctx context.Context) error {
	postmaster := m.postmasterPIDs()
	if len(postmaster) == 0 {
		return fmt.Errorf("PostgreSQL is not running on %s", m.name)
	}
	backends := children(postmaster[0])
	signalAll(postmaster, syscall.SIGKILL)
	return await(ctx, "PostgreSQL to exit", func() (bool, error) { return !isAnyRunning(backends), nil })
}

// freePorts returns n unused ports on 127.0.0.1. They are below the ephemeral range, so that an outgoing connection
// does not occupy one while its server is down.
func freePorts(n int) (ports []int, err error) {
	for attempts := 0; len(ports) < n; attempts++ {
		port := 10240 + rand.IntN(32768-10240)
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		switch {
		case err == nil:
			defer l.Close()
			ports = append(ports, port)
		case attempts > 100*n:
			return nil, err
		}
	}
	return ports, nil
}
