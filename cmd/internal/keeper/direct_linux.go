package keeper

import (
	"io"
	"net"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// direct returns a faster way to read and write conn, for one reader and one writer at a time. Its system calls cannot block, so they bypass
// the Go scheduler. That would otherwise wake its monitor thread for nearly every message, which costs a third of the keeper's time.
func direct(conn net.Conn) io.ReadWriter {
	if socket, ok := conn.(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			return &directSocket{raw, newTransfer(unix.SYS_RECVFROM, 0), newTransfer(unix.SYS_SENDTO, unix.MSG_NOSIGNAL)}
		}
	}
	return conn
}

type directSocket struct {
	raw     syscall.RawConn
	in, out *transfer
}

// A transfer holds the arguments and the results of a system call, so that making one allocates nothing.
type transfer struct {
	data  []byte
	n     int
	errno syscall.Errno
	try   func(fd uintptr) (isDone bool)
}

func newTransfer(call, flags uintptr) *transfer {
	t := new(transfer)
	t.try = func(fd uintptr) bool {
		n, _, errno := unix.RawSyscall6(call, fd, uintptr(unsafe.Pointer(unsafe.SliceData(t.data))), uintptr(len(t.data)), flags, 0, 0)
		t.n, t.errno = int(n), errno
		return errno != unix.EAGAIN
	}
	return t
}

// run makes the call as soon as the socket is ready for it. await is the Read or Write of a RawConn.
func (t *transfer) run(data []byte, await func(func(uintptr) bool) error) (int, error) {
	t.data = data
	err := await(t.try)
	t.data = nil
	switch {
	case err != nil:
		return 0, err
	case t.errno != 0:
		return 0, t.errno
	}
	return t.n, nil
}

func (s *directSocket) Read(data []byte) (int, error) {
	n, err := s.in.run(data, s.raw.Read)
	if n == 0 && err == nil && len(data) > 0 {
		return 0, io.EOF
	}
	return n, err
}

func (s *directSocket) Write(data []byte) (written int, err error) {
	for written < len(data) && err == nil {
		var n int
		n, err = s.out.run(data[written:], s.raw.Write)
		written += n
	}
	return written, err
}
