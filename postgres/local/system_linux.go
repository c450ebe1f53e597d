package local

import (
	"time"

	"golang.org/x/sys/unix"
)

// timeSinceBoot reads CLOCK_BOOTTIME, which cannot be set and keeps counting while the machine is suspended, so that no
// elapsed time is underestimated (hazard A6).
func timeSinceBoot() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}
