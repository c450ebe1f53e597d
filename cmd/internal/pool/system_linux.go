package pool

import (
	"errors"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// systemSettings lets PgBouncer listen on the reserved port.
const systemSettings = "so_reuseport = 1\n"

// reservePort binds a socket that never listens. Until it is closed, only PgBouncer's account can listen on the address. Otherwise
// any local user could do so while PgBouncer restarts, and ask the application for its password.
func (p program) reservePort(address netip.AddrPort) (*os.File, error) {
	family, local := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: address.Addr().As16(), Port: int(address.Port())})
	if address.Addr().Is4() {
		family, local = unix.AF_INET, &unix.SockaddrInet4{Addr: address.Addr().As4(), Port: int(address.Port())}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if p.account.UID != 0 { // SO_REUSEPORT shares a port only among sockets that have the same owner.
		err = unix.Fchown(fd, int(p.account.UID), -1)
	}
	set := func(option, value int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, option, value) }
	// SO_REUSEADDR ignores the closed connections of a former pool, but would admit any user if it remained set. SO_REUSEPORT comes
	// last, so that Bind fails if another pool has the port.
	err = errors.Join(err, set(unix.SO_REUSEADDR, 1), unix.Bind(fd, local), set(unix.SO_REUSEADDR, 0), set(unix.SO_REUSEPORT, 1))
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), address.String()), nil
}

// createAuthFile returns a file in memory, which cannot outlive a killed proxy. For a process that has the file as its standard input,
// path refers to it.
func createAuthFile(path string) (*os.File, error) {
	if err := os.Symlink("/proc/self/fd/0", path); err != nil {
		return nil, err
	}
	fd, err := unix.MemfdCreate("users", unix.MFD_CLOEXEC)
	return os.NewFile(uintptr(fd), path), os.NewSyscallError("memfd_create", err)
}
