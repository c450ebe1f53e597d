package osproc

import "syscall"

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

// SysProcAttr returns the value for exec.Cmd.SysProcAttr.
func (a Attr) SysProcAttr() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{Setsid: a.NewSession, Setpgid: a.NewGroup}
	if a.DieWithParent {
		attr.Pdeathsig = syscall.SIGKILL
	}
	return attr
}
