package lease

import (
	"slices"
	"time"
)

// A holder that can be replaced before its lease expires (rule R15) serves clients only under a read lease (rule R18). That lease
// consists of promises: a synchronous standby promises not to count as disconnected for a stated time.

const (
	// MaxPromise is the longest promise. A restarted member waits that long for one that it may have forgotten.
	MaxPromise = 2 * time.Second
	// SuspendBound is the time after the end of the read lease within which the guard has suspended the sessions.
	SuspendBound = 50 * time.Millisecond
)

// PromiseValidity returns how long a promise of duration d lets the holder serve, counted from just before its request. It allows
// for the clocks' rates as Validity does.
func PromiseValidity(d time.Duration) time.Duration {
	return time.Duration((1 - MaxClockDrift) * (float64(d)/(1+MaxClockDrift) - float64(SuspendBound)))
}

// PromiseDuration is the inverse of PromiseValidity.
func PromiseDuration(validity time.Duration) time.Duration {
	return time.Duration((1 + MaxClockDrift) * (float64(validity)/(1-MaxClockDrift) + float64(SuspendBound)))
}

// Promises maps each member to the time until which its promises let the holder serve, on the holder's clock.
type Promises map[string]time.Duration

// Deadline returns the time until which at least needed of the voters have promised, or 0 if there are too few voters.
func (p Promises) Deadline(voters []string, needed int) time.Duration {
	if needed < 1 || needed > len(voters) {
		return 0
	}
	ends := make([]time.Duration, len(voters))
	for i, name := range voters {
		ends[i] = p[name]
	}
	slices.Sort(ends)
	return ends[len(ends)-needed]
}

// Promise handles a holder's request for a promise of duration d. stamp is that of the holder's newest known write.
//
// Safety: a member that has disconnected from a record refuses until the holder has written a later one. A candidate that relies
// on the disconnection has then failed to acquire the lease.
func (v *Voter) Promise(now time.Duration, stamp Stamp, d time.Duration) bool {
	if d > MaxPromise || stamp.Compare(v.state.Closed) <= 0 {
		return false
	}
	v.promisedUntil = max(v.promisedUntil, now+d)
	return true
}

// PromisedUntil returns the time before which this member must not count as disconnected. Promises are not saved.
func (v *Voter) PromisedUntil() time.Duration { return max(v.promisedUntil, v.startedAt+MaxPromise) }

// SetPinned sets Record.Pinned for future renewals. Before one is sent without the pin, the guard must enforce the read lease.
func (l *Lease) SetPinned(on bool) { l.pinned = on }
