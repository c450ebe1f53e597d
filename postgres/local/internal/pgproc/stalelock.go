package pgproc

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// ClearStaleLocks keeps the lock files of a dead server from blocking the start of a server in dataDir. It returns variables
// for the environment of that server. socketLocks are the lock files of its Unix sockets.
//
// PostgreSQL refuses to start if a lock file has no valid PID, as after a power loss, or if a zombie or any process or thread of
// its user has that PID, which is likely after a reboot.
//
// A postmaster.pid with a valid PID is never removed. PostgreSQL is only told to ignore that PID, so it still checks that no
// backend is attached to the shared memory that the file names.
func ClearStaleLocks(dataDir string, socketLocks ...string) (env []string, err error) {
	p, err := ReadPIDFile(dataDir)
	if errors.Is(err, ErrInvalidPID) {
		err = removeDamagedPIDFile(dataDir)
	}
	if err != nil {
		return nil, err
	}
	for _, path := range socketLocks {
		if isStaleSocketLock(path) {
			_ = os.Remove(path) // PostgreSQL names the file if it is still in the way.
		}
	}
	if p.PID == 0 || IsPostmaster(p.PID, dataDir) {
		return nil, nil
	}
	return []string{"PG_GRANDPARENT_PID=" + strconv.Itoa(p.PID)}, nil
}

// removeDamagedPIDFile removes a postmaster.pid that was found to have no valid PID, unless its server may be alive.
//
// A server enters its data directory before it creates the file, and all its processes stay there. The file was read before the
// processes are listed, so a live server that has created it is found, even one that has yet to write its PID. No server can have
// replaced the file since, because PostgreSQL refuses a damaged one. Independently, PostgreSQL refuses to start while a process
// is attached to the shared memory of the directory, which it finds by the directory's inode.
func removeDamagedPIDFile(dataDir string) error {
	path := filepath.Join(dataDir, "postmaster.pid")
	if pids := serverProcessesIn(dataDir); len(pids) > 0 {
		return fmt.Errorf("%w, but the PostgreSQL process %d may be using %s; stop that process", ErrInvalidPID, pids[0], dataDir)
	}
	return atomicfile.Remove(path)
}

// SocketDirs returns the absolute paths in value, which is unix_socket_directories of the server in dataDir.
func SocketDirs(dataDir, value string) (dirs []string) {
	for dir := range strings.SplitSeq(value, ",") {
		dir = strings.Trim(dir, ` "`)
		if dir == "" || strings.HasPrefix(dir, "@") { // An abstract socket has no directory.
			continue
		}
		dirs = append(dirs, fsutil.Resolve(dataDir, dir))
	}
	return dirs
}

// SocketLocks returns the paths of a port's lock files in dirs, and in the directories that builds of PostgreSQL use by default.
func SocketLocks(dirs []string, port string) (paths []string) {
	for _, dir := range slices.Concat(dirs, []string{"/var/run/postgresql", "/tmp"}) {
		paths = append(paths, filepath.Join(dir, ".s.PGSQL."+port+".lock"))
	}
	return paths
}

// isStaleSocketLock reports whether a socket's lock file exists and belongs to no live server, whatever its data directory.
//
// A server creates the file and keeps it open until it has written its data directory to it. Afterward it listens on the socket.
// The three stages are checked in that order, so a server that advances meanwhile is still found.
func isStaleSocketLock(path string) bool {
	info, err := os.Lstat(path)
	if err != nil {
		return false
	}
	if isOurs := info.Mode().IsRegular() && fsutil.OwnerOf(info) == os.Geteuid(); !isOurs {
		return false // Any user can create files in /tmp.
	}
	if slices.ContainsFunc(serverProcesses(), func(pid int) bool { return hasOpen(pid, path) }) {
		return false
	}
	data, err := fsutil.ReadHead(path, fsutil.SmallFileLimit)
	if err != nil {
		return false
	}
	if lines := strings.Split(string(data), "\n"); len(lines) > 1 && len(serverProcessesIn(lines[1])) > 0 {
		return false
	}
	conn, err := net.DialTimeout("unix", strings.TrimSuffix(path, ".lock"), time.Second)
	if err == nil {
		_ = conn.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
}

// serverProcesses lists the live PostgreSQL server processes of this user. Another user cannot own the lock files. A server whose
// program was renamed is recognized by its System V shared memory.
func serverProcesses() (pids []int) {
	for _, pid := range osproc.PIDs() {
		status := osproc.ReadProc(pid, "status")
		uids := strings.Fields(osproc.ProcField(status, "Uid")) // The second is the effective one.
		isOurs := len(uids) > 1 && uids[1] == strconv.Itoa(os.Geteuid())
		if !isOurs || HasExited(pid) {
			continue
		}
		name := osproc.ReadProc(pid, "comm")
		if strings.HasPrefix(name, "postgres") || name == "postmaster\n" || hasSysVMemory(pid) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// serverProcessesIn lists the server processes that work in dir, or whose working directory is hidden.
func serverProcessesIn(dir string) []int {
	return slices.DeleteFunc(serverProcesses(), func(pid int) bool { return !osproc.HidesWorkingDir(pid) && !osproc.WorksIn(pid, dir) })
}

func hasSysVMemory(pid int) bool {
	return strings.Contains(osproc.ReadProc(pid, "maps"), " /SYSV")
}

func hasOpen(pid int, path string) bool {
	descriptors, _ := filepath.Glob(osproc.ProcPath(pid, "fd/*"))
	return slices.ContainsFunc(descriptors, func(fd string) bool { return fsutil.SameFile(fd, path) })
}
