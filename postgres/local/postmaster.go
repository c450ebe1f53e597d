package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgregent/pgregent/internal/osproc"
	"github.com/pgregent/pgregent/postgres"
)

// postmasterPID holds the contents of postmaster.pid (miscadmin.h in the PostgreSQL source).
type postmasterPID struct {
	pid    int
	status string // "starting", "ready", "standby", "stopping"; empty until it is first written
}

// errPIDGarbage reports that postmaster.pid exists but contains no valid PID.
var errPIDGarbage = errors.New("postmaster.pid contains no valid PID")

// readPID reads postmaster.pid. A missing file is a zero value, not an error.
func readPID(dataDir string) (postmasterPID, error) {
	p, err := readInnerPID(dataDir)
	if p.pid == 1 {
		if outer := namespaced(dataDir); outer != 0 {
			p.pid = outer
		}
	}
	return p, err
}

// readInnerPID reads postmaster.pid with the process id as the postmaster sees it, which is 1 in a PID namespace of its
// own.
func readInnerPID(dataDir string) (postmasterPID, error) {
	data, err := readHead(filepath.Join(dataDir, "postmaster.pid"), smallFile)
	if errors.Is(err, fs.ErrNotExist) {
		return postmasterPID{}, nil
	}
	if err != nil {
		return postmasterPID{}, err
	}
	lines := strings.Split(string(data), "\n")
	pid, err := strconv.Atoi(strings.TrimSpace(lines[0]))
	if pid < 0 {
		pid = -pid // a single-user backend
	}
	if err != nil || pid == 0 || pid > 1<<30 {
		return postmasterPID{}, errPIDGarbage
	}
	p := postmasterPID{pid: pid}
	if len(lines) > 7 {
		p.status = strings.TrimSpace(lines[7])
	}
	return p, nil
}

// namespaced returns the host PID of the process that works in dataDir as PID 1 of a PID namespace, or 0. A postmaster
// in its own namespace (an optional fencing mechanism, see docs/safety.md) writes 1 to postmaster.pid.
func namespaced(dataDir string) int {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range files {
		if !sameFile(filepath.Join(filepath.Dir(file), "cwd"), dataDir) {
			continue
		}
		b, _ := os.ReadFile(file)
		_, line, _ := strings.Cut(string(b), "\nNSpid:")
		line, _, _ = strings.Cut(line, "\n")
		if ids := strings.Fields(line); len(ids) > 1 && ids[len(ids)-1] == "1" {
			pid, _ := strconv.Atoi(ids[0])
			return pid
		}
	}
	return 0
}

// isPostmaster reports whether pid is a live PostgreSQL process whose working directory is dataDir.
func isPostmaster(pid int, dataDir string) bool {
	proc := "/proc/" + strconv.Itoa(pid)
	stat, err := os.ReadFile(proc + "/stat")
	if err != nil || isZombie(stat) {
		return false
	}
	if sameFile(proc+"/cwd", dataDir) {
		return true
	}
	// The working directory of a process with more capabilities, or of another user, is hidden. Assume that it is the
	// postmaster, because modifying the files of a running server is unsafe.
	_, err = os.Readlink(proc + "/cwd")
	return errors.Is(err, fs.ErrPermission) &&
		strings.HasPrefix(string(stat[bytes.IndexByte(stat, '(')+1:]), "postgres")
}

// isGone reports whether a process has definitely exited.
func isGone(pid int) bool {
	if errors.Is(osproc.Kill(pid, 0), syscall.ESRCH) {
		return true
	}
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return isZombie(stat)
}

// isZombie parses /proc/PID/stat: pid (comm) state ... The last parenthesis ends comm, which may contain anything.
func isZombie(stat []byte) bool {
	i := bytes.LastIndexByte(stat, ')')
	return i >= 0 && i+2 < len(stat) && (stat[i+2] == 'Z' || stat[i+2] == 'X')
}

// sameFile reports whether two paths resolve to the same file or directory.
func sameFile(a, b string) bool {
	one, err1 := os.Stat(a)
	other, err2 := os.Stat(b)
	return err1 == nil && err2 == nil && os.SameFile(one, other)
}

// postmaster returns the process id of the running postmaster of the data directory, or ErrNotRunning.
func (s *Server) postmaster() (int, error) {
	p, err := readPID(s.cfg.DataDir)
	if err != nil && !errors.Is(err, errPIDGarbage) {
		return 0, err
	}
	if !isPostmaster(p.pid, s.cfg.DataDir) {
		return 0, postgres.ErrNotRunning
	}
	return p.pid, nil
}

// mustBeStopped returns an error when a postmaster runs in the data directory.
func (s *Server) mustBeStopped() error {
	if pid, err := s.postmaster(); err == nil {
		return fmt.Errorf("PostgreSQL is running with PID %d: stop it first", pid)
	}
	return nil
}

// Reload implements postgres.Controller: it signals the postmaster, after making sure that the process is a postmaster
// of this data directory.
func (s *Server) Reload(ctx context.Context) (err error) {
	defer wrap(&err, "reload")
	if err := ctx.Err(); err != nil {
		return err
	}
	pid, err := s.postmaster()
	if err != nil {
		return err
	}
	if err := osproc.Kill(pid, syscall.SIGHUP); err != nil {
		return fmt.Errorf("signal process %d: %w", pid, err)
	}
	s.mu.Lock()
	s.stale = false
	s.mu.Unlock()
	return nil
}
