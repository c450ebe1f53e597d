package policy

import (
	"fmt"
	"time"
)

// A member whose state or data directory has failed is ineligible, so it is passed over or hands over.
// The rules in this file keep it from starting a task that would hang on that disk, and from holding the lease forever
// for a shutdown that hangs.

const textDiskFailed = "the disk of the state or data directory has failed"

// NeedsStateDirectory reports whether a task relies on saved state or writes to the state directory. The tasks by which a
// member stops or leaves the leadership to another must work without it.
func (k TaskKind) NeedsStateDirectory() bool {
	switch k {
	case TaskFence, TaskDemote, TaskStop, TaskDisconnect, TaskFindWALEnd, TaskSendWAL:
		return false
	}
	return true
}

// failedDiskDemotionTimeout is how long a leader whose disk has failed tries to shut down cleanly.
const failedDiskDemotionTimeout = 10 * time.Second

// abortDemotionOnFailedDisk fences a primary that does not shut down. If its data directory is on the failed disk too, its
// processes cannot exit even after SIGKILL, so the lease can never be released. Fencing ends the renewals and lets the
// lease expire. That is safe, because a killed process does not return from the kernel to acknowledge a commit.
func abortDemotionOnFailedDisk(v View) (Decision, bool) {
	overdue := v.Task.Kind == TaskDemote && v.Task.For > failedDiskDemotionTimeout
	if !v.Self.DiskFailed || !v.Lease.Open || !overdue {
		return Decision{}, false
	}
	why := fmt.Sprintf("%s, and PostgreSQL has not shut down within %v", textDiskFailed, failedDiskDemotionTimeout)
	return Decision{Reason: ReasonIneligibleLeader, Detail: why, Actions: []Action{Fence{Why: why}},
		Wake: LeaderlessCycleInterval}, true
}
