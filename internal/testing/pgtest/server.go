package pgtest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
)

// Server is a postmaster started by a test. It is killed when the test or the test process ends.
type Server struct {
	t      testing.TB
	cmd    *exec.Cmd
	log    string
	exited chan struct{}
}

// Start starts the postmaster of a Command. Its output goes to Command.Log or, when that is empty, to a file that is
// shown when the test fails. The server need not accept connections yet when Start returns.
func Start(t testing.TB, command postgres.Command) *Server {
	t.Helper()
	requireLinux(t)
	if command.Primary {
		if err := os.RemoveAll(filepath.Join(command.Dir, "standby.signal")); err != nil {
			t.Fatal(err)
		}
	}
	s := &Server{t: t, log: command.Log, exited: make(chan struct{})}
	if s.log == "" {
		s.log = filepath.Join(t.TempDir(), "server.log")
	}
	out, err := os.OpenFile(s.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatalf("server log: %v", err)
	}
	defer func() { _ = out.Close() }()
	s.cmd = exec.Command(command.Path, command.Args...) // needs no context: Stop, Kill or the test's cleanup terminates it
	s.cmd.Env, s.cmd.Dir = command.Env, command.Dir
	s.cmd.Stdout, s.cmd.Stderr = out, out
	s.cmd.SysProcAttr = osproc.Attr{NewSession: true, DieWithParent: true}.SysProcAttr()
	started := make(chan error)
	go func() {
		// Pdeathsig fires when the forking thread exits, so keep the thread until the server has exited.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := s.cmd.Start()
		started <- err
		if err == nil {
			_ = s.cmd.Wait() // the log shows why it exited
			close(s.exited)
		}
	}()
	if err := <-started; err != nil {
		t.Fatalf("start %s: %v", command.Path, err)
	}
	t.Cleanup(func() {
		s.Kill()
		if t.Failed() {
			t.Logf("log of the server in %s:\n%s", command.Dir, s.LogTail())
		}
	})
	return s
}

// PID returns the postmaster's process ID.
func (s *Server) PID() int { return s.cmd.Process.Pid }

// Exited returns a channel that is closed when the postmaster exits.
func (s *Server) Exited() <-chan struct{} { return s.exited }

// Stop shuts the server down: SIGINT is a fast shutdown, SIGQUIT an immediate one, SIGTERM a smart one. It returns when
// the postmaster has ended, and fails the test after 30 seconds.
func (s *Server) Stop(sig syscall.Signal) {
	s.t.Helper()
	if err := s.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		s.t.Fatalf("signal the postmaster: %v", err)
	}
	s.waitExit()
}

// Kill kills the postmaster and all its children at once, as a power failure would, and reaps them. It does nothing if
// the server has already exited.
func (s *Server) Kill() {
	s.t.Helper()
	select {
	case <-s.exited:
		return
	default:
	}
	pid := s.PID()
	_ = osproc.Kill(pid, osproc.SIGSTOP) // prevent it from forking more children
	for end := time.Now().Add(10 * time.Second); !isStopped(pid) && time.Now().Before(end); {
		<-time.After(time.Millisecond) // on a busy machine the signal takes effect later
	}
	children := childrenOf(pid)
	all := append([]int{pid}, children...)
	memory := sharedMemoryFiles(all)
	for _, p := range all {
		_ = osproc.Kill(p, syscall.SIGKILL)
	}
	s.waitExit()
	for _, child := range children {
		reapOrphan(child)
	}
	for _, path := range memory {
		_ = os.Remove(path) // only a restart of the server would remove it
	}
}

// KillPostmaster kills only the postmaster, and waits until its backends have noticed and exited.
func (s *Server) KillPostmaster() {
	s.t.Helper()
	children := childrenOf(s.PID())
	_ = osproc.Kill(s.PID(), syscall.SIGKILL)
	s.waitExit()
	for _, child := range children {
		reapOrphan(child)
	}
}

// Freeze stops the postmaster and all its children with SIGSTOP.
func (s *Server) Freeze() { s.signalAll(osproc.SIGSTOP) }

// Thaw undoes Freeze.
func (s *Server) Thaw() { s.signalAll(osproc.SIGCONT) }

func (s *Server) signalAll(sig syscall.Signal) {
	s.t.Helper()
	for _, p := range append([]int{s.PID()}, childrenOf(s.PID())...) {
		if err := osproc.Kill(p, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
			s.t.Fatalf("signal process %d: %v", p, err)
		}
	}
}

// Log returns what the server has logged.
func (s *Server) Log() string {
	data, err := os.ReadFile(s.log)
	if err != nil {
		return err.Error()
	}
	return string(data)
}

// LogTail returns the last 30 lines of the log.
func (s *Server) LogTail() string {
	lines := strings.Split(strings.TrimRight(s.Log(), "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-30):], "\n")
}

func (s *Server) waitExit() {
	s.t.Helper()
	select {
	case <-s.exited:
	case <-time.After(30 * time.Second):
		s.t.Fatalf("the postmaster %d did not exit within 30 s; end of its log:\n%s", s.PID(), s.LogTail())
	}
}

// sharedMemoryFiles lists the server's files in /dev/shm, which outlive its processes.
func sharedMemoryFiles(pids []int) []string {
	var paths []string
	for _, pid := range pids {
		maps, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid)) // it may have exited
		for line := range strings.Lines(string(maps)) {
			if _, name, found := strings.Cut(line, " /dev/shm/PostgreSQL."); found {
				paths = append(paths, "/dev/shm/PostgreSQL."+strings.TrimSpace(name))
			}
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// isStopped reports whether a process is stopped or has exited.
func isStopped(pid int) bool {
	state, _ := processState(pid)
	return state == "" || strings.Contains("TtZX", state)
}

// childrenOf lists the living children of a process, from /proc.
func childrenOf(pid int) []int {
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	var children []int
	for _, path := range stats {
		child, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if err != nil {
			continue
		}
		if _, parent := processState(child); parent == pid {
			children = append(children, child)
		}
	}
	return children
}

// processState returns a process's state letter and parent PID, or zero values if it does not exist.
func processState(pid int) (state string, parent int) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return "", 0
	}
	// pid (comm) state ppid ...
	fields := strings.Fields(string(data[bytes.LastIndexByte(data, ')')+1:]))
	if len(fields) < 2 {
		return "", 0
	}
	parent, _ = strconv.Atoi(fields[1]) // the kernel writes a number
	return fields[0], parent
}
