package fence

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// The guard must run even when the host is overloaded. Where permitted, it raises its CPU priority and exempts itself
// from the OOM killer. PostgreSQL gets neither, because the guard must be scheduled before the processes it stops.

const (
	guardNice = -20
	agentNice = -10
)

// RaiseCPUPriority raises the CPU priority of this process. A program that embeds a node may call it at startup, so that a
// busy PostgreSQL server cannot delay lease renewals or make the host appear to have failed. It does nothing without
// CAP_SYS_NICE. The guard, PostgreSQL and the programs that a node runs do not inherit the priority.
func RaiseCPUPriority() { setNice(agentNice) }

// protectGuardProcess raises the guard's priority and disables the OOM killer for it, ignoring permission errors.
func protectGuardProcess() {
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0)
	setNice(guardNice)
}

func setNice(nice int) {
	// With autogroup scheduling, a nice value applies only within the session's group, which has its own nice value
	// (sched(7)).
	go func() {
		// The kernel accepts one such change per 100 ms system-wide, and a newly started agent starts its guard right
		// away.
		// See test/upstream/autogroup-takes-one-change-in-100-ms.sh.
		for range 20 {
			err := os.WriteFile("/proc/self/autogroup", []byte(strconv.Itoa(nice)), 0)
			if !errors.Is(err, unix.EAGAIN) {
				return
			}
			time.Sleep(60 * time.Millisecond)
		}
	}()
	threads, _ := os.ReadDir("/proc/self/task")
	for _, t := range threads {
		if tid, err := strconv.Atoi(t.Name()); err == nil {
			_ = unix.Setpriority(unix.PRIO_PROCESS, tid, nice) // later threads inherit it
		}
	}
}

// dropAmbientCapabilities prevents children from inheriting the capabilities that the guard needs for fencing. It
// affects only the calling thread, which must be the one that forks.
func dropAmbientCapabilities() {
	_ = unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)
}

// setCloseOnExecForInheritedFDs prevents PostgreSQL from inheriting descriptors that the guard inherited from its agent.
func setCloseOnExecForInheritedFDs() {
	_ = unix.CloseRange(3, math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC)
}

// resetPriorityAndOOMScore resets the priority and OOM score of a new postmaster: the OOM killer should pick a backend
// that exhausts memory.
func resetPriorityAndOOMScore(pid int) {
	_ = unix.Setpriority(unix.PRIO_PROCESS, pid, 0)
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("0"), 0)
}
