package osproc

import (
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// Signals that package syscall does not define on every system.
const (
	SIGSTOP = syscall.SIGSTOP
	SIGCONT = syscall.SIGCONT
	SIGUSR1 = syscall.SIGUSR1
	SIGUSR2 = syscall.SIGUSR2
)

// Kill is kill(2).
func Kill(pid int, sig syscall.Signal) error { return syscall.Kill(pid, sig) }

// ResetPriority gives a process group the default priority, so that it does not inherit the agent's raised one.
func ResetPriority(pgid int) { _ = syscall.Setpriority(syscall.PRIO_PGRP, pgid, 0) }

// LowerPriority makes a process that leads a session, and its process group, yield the CPU and the disks. They still get a share
// of a busy machine, which they would not in the idle scheduling classes.
func LowerPriority(pid int) {
	const (
		nice             = 5
		ioprioWhoPgrp    = 2
		lowestBestEffort = 2<<13 | 7
	)
	_ = syscall.Setpriority(syscall.PRIO_PGRP, pid, nice)
	_, _, _ = syscall.Syscall(syscall.SYS_IOPRIO_SET, ioprioWhoPgrp, uintptr(pid), lowestBestEffort)
	// With autogroup scheduling, a nice value applies only within the session, which has one of its own (sched(7)).
	_ = os.WriteFile(ProcPath(pid, "autogroup"), []byte(strconv.Itoa(nice)), 0)
}

// SetTimerSlack lets the kernel delay the timers of this process, and of the children that it starts afterward, by up to
// slack. It does nothing in a program that uses cgo, where Go cannot make a system call on every thread.
//
// After each wakeup, the monitor thread of the Go runtime polls every 20 µs until the process is idle again. That causes most
// of the context switches of an idle daemon, and a larger slack slows it down.
func SetTimerSlack(slack time.Duration) {
	_, _, _ = syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(slack), 0)
}

// IsGroupRunning reports whether a process group has a member other than a zombie.
func IsGroupRunning(pgid int) bool {
	if syscall.Kill(-pgid, 0) != nil {
		return false
	}
	return slices.ContainsFunc(PIDs(), func(pid int) bool {
		stat := ReadStat(pid)
		return stat.Group == pgid && stat.IsLive()
	})
}

// SysProcAttr returns the value for exec.Cmd.SysProcAttr.
func (a Attr) SysProcAttr() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{Setsid: a.NewSession, Setpgid: a.NewGroup}
	if a.DieWithParent {
		attr.Pdeathsig = syscall.SIGKILL
	}
	return attr
}

// OpenFileLimit returns how many files the process may have open now.
func OpenFileLimit() int {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return usualOpenFileLimit
	}
	return int(min(files.Cur, 1<<30))
}
