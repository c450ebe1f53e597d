package dcs

import (
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Boottime returns the production clock, CLOCK_BOOTTIME, which keeps running while the machine is suspended and cannot
// be set. Now counts from boot, so all processes in one time namespace share the clock and can exchange deadlines.
//
// A pending Timer holds one file descriptor and one goroutine, but no OS thread, until it fires or is stopped. If the
// process is out of descriptors, the Timer falls back to package time: it still never fires early, but may be late by
// the time the machine was suspended.
//
// On other systems than Linux, Boottime returns a ProcessClock.
func Boottime() Clock { return boottimeClock{} }

type boottimeClock struct{}

var _ Clock = boottimeClock{}

func (boottimeClock) Now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		// CLOCK_BOOTTIME exists since Linux 2.6.39. No deadline can be enforced without a clock, and any substitute
		// value would be unsafe for either the lease holder or a candidate. Exiting is safe, because the guard, the
		// separate process that supervises PostgreSQL, still stops a primary whose lease runs out.
		panic(fmt.Sprintf("dcs: clock_gettime(CLOCK_BOOTTIME): %v", err))
	}
	return time.Duration(ts.Nano())
}

func (c boottimeClock) Timer(d time.Duration) Timer {
	f := newOneShotTimer()
	f.release = func() {}
	if d <= 0 {
		f.fire()
		return f
	}
	due := c.Now() + d
	if due < 0 { // more than 292 years
		return f
	}
	file, err := newTimerFD(due)
	if err != nil {
		c.fireWithGoTimer(f, due)
		return f
	}
	f.release = func() { _ = file.Close() } // unblocks the Read below
	go func() {
		defer file.Close()
		var expirations [8]byte
		if _, err := file.Read(expirations[:]); err == nil {
			f.fire()
		}
	}()
	return f
}

// newTimerFD returns a descriptor that becomes readable when CLOCK_BOOTTIME reaches due. The time is absolute, so a delay
// before arming the timer does not matter. The descriptor is non-blocking, so os.File reads it through the poller.
func newTimerFD(due time.Duration) (*os.File, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("dcs: timerfd_create: %w", err)
	}
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(due))}
	if err := unix.TimerfdSettime(fd, unix.TFD_TIMER_ABSTIME, &spec, nil); err != nil {
		_ = unix.Close(fd)
		return nil, fmt.Errorf("dcs: timerfd_settime: %w", err)
	}
	return os.NewFile(uintptr(fd), "timerfd"), nil
}

// fireWithGoTimer fires f using package time. Go's clock stops while the machine is suspended, so the timer can be
// late. It is never early, because f fires only once the clock c has reached the due time.
func (c boottimeClock) fireWithGoTimer(f *oneShotTimer, due time.Duration) {
	stop := make(chan struct{})
	f.release = sync.OnceFunc(func() { close(stop) })
	go func() {
		for {
			left := due - c.Now()
			if left <= 0 {
				f.fire()
				return
			}
			t := time.NewTimer(left)
			select {
			case <-t.C:
			case <-stop:
				t.Stop()
				return
			}
		}
	}()
}
