package fence

import (
	"context"
	"fmt"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// foreign is a postmaster that is not the guard's child: it was started manually, was left by a paused Patroni, or was
// stopped by a signal when its guard was killed. A pidfd ensures that a reused process ID is never signaled.
//
// The staged shutdown works on it, but nothing stops it if the guard dies. State reports this weaker guarantee. An
// adopted replica is soon restarted under the guard.
type foreign struct {
	pid     int
	fd      int
	program string
}

// adopt takes charge of the postmaster of the data directory.
func (g *guard) adopt(pid int) error {
	if g.rules.Busy() {
		return ErrRunning
	}
	if found, ok := FindPostmaster(g.dir); !ok || found != pid {
		return fmt.Errorf("process %d is not a postmaster of %q", pid, g.dir)
	}
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return fmt.Errorf("process %d: %w", pid, err)
	}
	f := &foreign{pid: pid, fd: fd, program: filepath.Base(program(pid))}
	g.foreign = f
	g.serverCtx, g.cancelServerCtx = context.WithCancel(context.Background())
	primary := isPrimary(g.dir, pid, nil)
	g.apply(g.rules.Adopted(pid, primary))
	g.lockFile = nil
	if !primary {
		g.watchRole()
	}
	go func() {
		pollExit(fd, -1)
		g.completions <- func() {
			if g.foreign == f && g.rules.State().Postmaster.Running {
				g.exited(pid, 0) // reap kills any orphans
			}
		}
	}()
	g.updateGuarantee()
	return nil
}

func (f *foreign) signal(sig syscall.Signal) { _ = unix.PidfdSendSignal(f.fd, sig, nil, 0) }

// closeForeign closes the pidfd after the server has exited.
func (g *guard) closeForeign() {
	if g.foreign != nil {
		_ = unix.Close(g.foreign.fd)
		g.foreign = nil
	}
}
