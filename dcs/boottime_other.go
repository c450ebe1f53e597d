//go:build !linux

package dcs

// Boottime returns the production clock. On this system it is a ProcessClock, which counts from this call and may stop
// while the machine is suspended. On Linux it is CLOCK_BOOTTIME.
func Boottime() Clock { return ProcessClock() }
