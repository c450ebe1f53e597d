package osproc

import (
	"cmp"
	"context"
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Process is a handle to a process that need not be a child. It holds a pidfd, so it never refers to a later process with
// the same ID. It is safe for concurrent use, and must be closed.
type Process struct {
	pidfd *os.File
	conn  syscall.RawConn
}

// OpenProcess returns a handle to a process. It fails before Linux 5.3, which lacks pidfd_open.
func OpenProcess(pid int) (*Process, error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, err
	}
	// os.File waits for a non-blocking descriptor through the runtime's poller.
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	pidfd := os.NewFile(uintptr(fd), "pidfd")
	conn, _ := pidfd.SyscallConn() // It fails only for a nil file.
	return &Process{pidfd: pidfd, conn: conn}, nil
}

// Signal sends a signal to the process.
func (p *Process) Signal(sig syscall.Signal) (err error) {
	closed := p.conn.Control(func(fd uintptr) { err = unix.PidfdSendSignal(int(fd), sig, nil, 0) })
	return cmp.Or(closed, err)
}

// Wait blocks until the process has exited, which takes no CPU time and no thread. It returns an error if the handle is
// closed first.
func (p *Process) Wait() error {
	return p.conn.Read(func(fd uintptr) bool {
		for {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
			if !errors.Is(err, unix.EINTR) {
				return n > 0 || err != nil // After an error, a false alarm is better than a missed exit.
			}
		}
	})
}

// Close releases the handle and ends any Wait. The process keeps running.
func (p *Process) Close() { _ = p.pidfd.Close() }

// SignalAndWait signals a process, which need not be a child, and waits for it to exit.
func SignalAndWait(ctx context.Context, pid int, sig syscall.Signal) error {
	p, err := OpenProcess(pid)
	if err != nil {
		return err
	}
	defer p.Close()
	if err := p.Signal(sig); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, p.Close)
	defer stop()
	if err := p.Wait(); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	return nil
}
