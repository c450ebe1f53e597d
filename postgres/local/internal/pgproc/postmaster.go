// Package pgproc inspects and signals the postmaster and its children, using postmaster.pid and /proc. It needs no
// SQL connection.
package pgproc

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// PIDFile holds the contents of postmaster.pid (miscadmin.h in the PostgreSQL source).
type PIDFile struct {
	PID    int
	Status string // "starting", "ready", "standby", "stopping"; empty until it is first written
}

// ErrInvalidPID reports that postmaster.pid exists but contains no valid PID.
var ErrInvalidPID = errors.New("postmaster.pid contains no valid PID")

// ReadPIDFile reads postmaster.pid. A missing file is a zero value, not an error.
func ReadPIDFile(dataDir string) (PIDFile, error) {
	p, err := ReadRawPIDFile(dataDir)
	if p.PID == 1 {
		if outer := findNamespacedPostmaster(dataDir); outer != 0 {
			p.PID = outer
		}
	}
	return p, err
}

// ReadRawPIDFile reads postmaster.pid with the process id as the postmaster sees it, which is 1 in a PID namespace of its
// own.
func ReadRawPIDFile(dataDir string) (PIDFile, error) {
	data, err := fsutil.ReadHead(filepath.Join(dataDir, "postmaster.pid"), fsutil.SmallFileLimit)
	if errors.Is(err, fs.ErrNotExist) {
		return PIDFile{}, nil
	}
	if err != nil {
		return PIDFile{}, err
	}
	lines := strings.Split(string(data), "\n")
	pid, err := strconv.Atoi(strings.TrimSpace(lines[0]))
	if pid < 0 {
		pid = -pid // a single-user backend
	}
	if err != nil || pid == 0 || pid > 1<<30 {
		return PIDFile{}, ErrInvalidPID
	}
	p := PIDFile{PID: pid}
	if len(lines) > 7 {
		p.Status = strings.TrimSpace(lines[7])
	}
	return p, nil
}

// findNamespacedPostmaster returns the host PID of the process that works in dataDir as PID 1 of a PID namespace, or 0.
// A postmaster in its own namespace (an optional fencing mechanism, see docs/internals/arguments.md) writes 1 to postmaster.pid.
func findNamespacedPostmaster(dataDir string) int {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range files {
		if !fsutil.SameFile(filepath.Join(filepath.Dir(file), "cwd"), dataDir) {
			continue
		}
		status, _ := os.ReadFile(file)
		if ids := strings.Fields(procField(status, "NSpid")); len(ids) > 1 && ids[len(ids)-1] == "1" {
			pid, _ := strconv.Atoi(ids[0])
			return pid
		}
	}
	return 0
}

// IsPostmaster reports whether pid is a live PostgreSQL process whose working directory is dataDir.
func IsPostmaster(pid int, dataDir string) bool {
	proc := "/proc/" + strconv.Itoa(pid)
	stat, err := os.ReadFile(proc + "/stat")
	if err != nil || isZombie(stat) {
		return false
	}
	if fsutil.SameFile(proc+"/cwd", dataDir) {
		return true
	}
	// The working directory of a process with more capabilities, or of another user, is hidden. Assume that it is the
	// postmaster, because modifying the files of a running server is unsafe.
	_, err = os.Readlink(proc + "/cwd")
	return errors.Is(err, fs.ErrPermission) &&
		strings.HasPrefix(string(stat[bytes.IndexByte(stat, '(')+1:]), "postgres")
}

// HasExited reports whether a process has definitely exited.
func HasExited(pid int) bool {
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
