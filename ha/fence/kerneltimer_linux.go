package fence

import (
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// kernelTimer is a POSIX timer on CLOCK_BOOTTIME that sends SIGKILL to this process, so that a frozen or starved guard
// cannot outlast its deadline (hazard A2). The Go runtime is not involved. The clock keeps running while the machine is
// suspended.
type kernelTimer struct {
	id      int32
	created bool
}

// sigevent is the kernel's 64-byte struct sigevent. SIGEV_SIGNAL is 0.
type sigevent struct {
	value  uint64
	signo  int32
	notify int32
	_      [48]byte
}

func (k *kernelTimer) create() error {
	ev := sigevent{signo: int32(unix.SIGKILL)}
	_, _, errno := unix.RawSyscall(unix.SYS_TIMER_CREATE, uintptr(unix.CLOCK_BOOTTIME), uintptr(unsafe.Pointer(&ev)),
		uintptr(unsafe.Pointer(&k.id)))
	if errno != 0 {
		return fmt.Errorf("failed to create the kernel timer, so a frozen guard will not be killed: %w", errno)
	}
	k.created = true
	return nil
}

// set arms the timer for a CLOCK_BOOTTIME reading; 0 disarms it (timer_settime(2)).
func (k *kernelTimer) set(at time.Duration) {
	if !k.created {
		return
	}
	const absolute = 1 // TIMER_ABSTIME
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}
	_, _, _ = unix.RawSyscall6(unix.SYS_TIMER_SETTIME, uintptr(k.id), absolute, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
}
