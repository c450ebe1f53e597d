package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// process is a child process. A nil *process has not been started.
type process struct {
	Done <-chan struct{} // closed on exit
	cmd  *exec.Cmd
}

// startProcess starts a program in dir (the current directory if empty) and appends its output to log. The program gets its
// own process group, so Ctrl-C does not reach it.
func startProcess(log, dir, name string, args ...string) (*process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	done := make(chan struct{})
	go func() { _ = cmd.Wait(); close(done) }()
	return &process{Done: done, cmd: cmd}, nil
}

// PID returns the process ID, or 0 if the program is not running.
func (p *process) PID() int {
	if p == nil {
		return 0
	}
	select {
	case <-p.Done:
		return 0
	default:
		return p.cmd.Process.Pid
	}
}

// Signal sends a signal to the program.
func (p *process) Signal(s os.Signal) error { return p.cmd.Process.Signal(s) }

// Kill kills the program and waits for it to exit.
func (p *process) Kill() {
	_ = p.cmd.Process.Kill()
	<-p.Done
}

// await polls ok every 5 ms until it returns true. It fails on timeout or when ctx is done.
func await(ctx context.Context, within time.Duration, what string, ok func() bool) error {
	for began := time.Now(); !ok(); rig.Sleep(ctx, 5*time.Millisecond) {
		if ctx.Err() != nil {
			return errors.New("interrupted")
		}
		if time.Since(began) > within {
			return fmt.Errorf("%s: timed out after %v", what, within)
		}
	}
	return nil
}

// killAll kills the processes that find returns until there are none. They must be reaped; see becomeSubreaper.
func killAll(find func() []int) {
	for pids := find(); len(pids) > 0; pids = find() {
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		time.Sleep(time.Millisecond)
	}
}

// holdProcess suspends a descendant process as a debugger does, so that SIGCONT does not resume it. It returns once the
// process is suspended. The process continues after d, or when ctx is done.
func holdProcess(ctx context.Context, pid int, d time.Duration) error {
	suspended := make(chan error)
	go func() {
		runtime.LockOSThread() // The tracer is a thread.
		defer runtime.UnlockOSThread()
		if err := unix.PtraceSeize(pid); err != nil {
			suspended <- fmt.Errorf("ptrace: %w", err)
			return
		}
		defer func() { _ = unix.PtraceDetach(pid) }()
		err := unix.PtraceInterrupt(pid)
		if err == nil {
			_, err = unix.Wait4(pid, nil, unix.WALL, nil)
		}
		if suspended <- err; err != nil {
			return
		}
		// If the process is killed, its parent learns of that only after the tracer has waited for it.
		_ = await(ctx, d, "the process exits", func() bool {
			exited, _ := unix.Wait4(pid, nil, unix.WALL|unix.WNOHANG, nil)
			return exited != 0
		})
	}()
	return <-suspended
}
