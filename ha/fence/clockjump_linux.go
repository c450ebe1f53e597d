package fence

import (
	"errors"
	"math"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/dcs"
)

// watchWallClockJumps reports forward jumps of CLOCK_REALTIME relative to CLOCK_BOOTTIME. A virtual machine whose clocks
// stopped while it was suspended (hazard A3) notices nothing until its wall clock is corrected, and the correction
// shows how much time may have passed. The kernel reports it immediately (timerfd with TFD_TIMER_CANCEL_ON_SET).
//
// This is only a safety net for the assumption that CLOCK_BOOTTIME counts every suspension. Nothing is detected between
// the resumption and the correction, or if the timer is unavailable.
func watchWallClockJumps(clock dcs.Clock, jumped func(by time.Duration)) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_REALTIME, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return
	}
	f := os.NewFile(uintptr(fd), "timerfd")
	defer func() { _ = f.Close() }()
	never := unix.ItimerSpec{Value: unix.Timespec{Sec: math.MaxInt32}}
	last := wallClockOffset(clock)
	var b [8]byte
	for unix.TimerfdSettime(fd, unix.TFD_TIMER_ABSTIME|unix.TFD_TIMER_CANCEL_ON_SET, &never, nil) == nil {
		if _, err := f.Read(b[:]); !errors.Is(err, unix.ECANCELED) {
			return
		}
		now := wallClockOffset(clock)
		if now > last {
			jumped(now - last)
		}
		last = now
	}
}

// wallClockOffset returns the difference between the wall clock and the deadline clock.
func wallClockOffset(clock dcs.Clock) time.Duration {
	return time.Duration(time.Now().UnixNano()) - clock.Now()
}
