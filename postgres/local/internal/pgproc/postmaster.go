// Package pgproc inspects and signals the postmaster and its children, using postmaster.pid and /proc. It needs no
// SQL connection.
package pgproc

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// PIDFile holds the contents of postmaster.pid (miscadmin.h in the PostgreSQL source).
type PIDFile struct {
	PID     int
	TCPPort int    // 0 unless the server listens on TCP
	Status  string // "starting", "ready", "standby", "stopping"; empty until it is first written
}

// ErrInvalidPID reports that postmaster.pid exists but contains no valid PID.
var ErrInvalidPID = errors.New("postmaster.pid contains no valid PID")

// ReadPIDFile reads postmaster.pid. A missing file is a zero value, not an error.
func ReadPIDFile(dataDir string) (PIDFile, error) {
	p, err := ReadRawPIDFile(dataDir)
	// A postmaster in its own PID namespace (an optional fencing mechanism, see docs/internals/arguments.md) writes 1.
	if p.PID == 1 {
		if outer, ok := osproc.FindNamespaceInit(dataDir); ok {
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
	if len(lines) > 5 && lines[5] != "" {
		p.TCPPort, _ = strconv.Atoi(lines[3])
	}
	if len(lines) > 7 {
		p.Status = strings.TrimSpace(lines[7])
	}
	return p, nil
}

// IsPostmaster reports whether pid is a live PostgreSQL process whose working directory is dataDir.
func IsPostmaster(pid int, dataDir string) bool {
	// If its working directory is hidden, assume that it is the postmaster, because modifying the files of a running server is
	// unsafe.
	return osproc.ReadStat(pid).IsLive() && osproc.MayRunIn(pid, dataDir, "postgres")
}

// HasExited reports whether a process has definitely exited.
func HasExited(pid int) bool {
	return errors.Is(osproc.Kill(pid, 0), syscall.ESRCH) || osproc.ReadStat(pid).IsZombie()
}
