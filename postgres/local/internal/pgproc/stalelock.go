package pgproc

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// StaleLockEnv returns the environment that makes PostgreSQL ignore the PID in the lock files of a killed server of dataDir.
// PostgreSQL would otherwise refuse to start if, by then, a zombie or any process or thread of its user has that PID, which is
// likely after a reboot. socketLocks are read only if postmaster.pid is absent, as it is after a rewind or a clone.
//
// Safety: no file is removed, so PostgreSQL still checks that no backend is attached to the old shared memory. It has no
// such check for a socket, so the PID is not taken from the lock of a socket that accepts connections.
func StaleLockEnv(dataDir string, socketLocks ...string) []string {
	p, _ := ReadPIDFile(dataDir) // PostgreSQL reports a damaged file.
	for _, path := range socketLocks {
		if p.PID == 0 {
			p.PID = socketOwner(path, dataDir)
		}
	}
	if p.PID == 0 || IsPostmaster(p.PID, dataDir) {
		return nil
	}
	return []string{"PG_GRANDPARENT_PID=" + strconv.Itoa(p.PID)}
}

// SocketLocks returns the paths of a port's lock files in dirs, which is a value of unix_socket_directories, and in the
// directories that builds of PostgreSQL use by default.
func SocketLocks(dirs, port string) (paths []string) {
	for _, dir := range append(strings.Split(dirs, ","), "/var/run/postgresql", "/tmp") {
		if dir = strings.Trim(dir, ` "`); filepath.IsAbs(dir) {
			paths = append(paths, filepath.Join(dir, ".s.PGSQL."+port+".lock"))
		}
	}
	return paths
}

// socketOwner returns the PID in a socket's lock file, or 0 unless a server of dataDir has written it and nothing
// listens on the socket.
func socketOwner(path, dataDir string) int {
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() || fsutil.OwnerOf(info) != os.Geteuid() {
		return 0 // Any user can create files in /tmp.
	}
	data, _ := fsutil.ReadHead(path, fsutil.SmallFileLimit)
	lines := strings.Split(string(data), "\n")
	if len(lines) < 2 || !fsutil.SameFile(lines[1], dataDir) {
		return 0
	}
	if conn, err := net.DialTimeout("unix", strings.TrimSuffix(path, ".lock"), time.Second); err == nil {
		_ = conn.Close()
		return 0 // The directory has been renamed under its server.
	}
	pid, _ := strconv.Atoi(lines[0])
	return pid
}
