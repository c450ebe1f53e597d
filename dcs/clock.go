package dcs

import "time"

// Clock is a monotonic clock for lease deadlines. In production it is CLOCK_BOOTTIME, which keeps running while the
// machine is suspended and cannot be set. Readings are durations since an arbitrary origin and are not comparable
// between nodes.
type Clock interface {
	// Now returns the time since an arbitrary origin that is fixed for the life of the process.
	Now() time.Duration
	// Timer returns a Timer that fires once after d. It never fires early.
	Timer(d time.Duration) Timer
}

// Timer is a one-shot timer. Nothing is sent after Stop.
type Timer interface {
	// C returns the channel that receives one value when the timer fires.
	C() <-chan struct{}
	// Stop releases the timer. It may be called more than once, and after the timer has fired.
	Stop()
}
