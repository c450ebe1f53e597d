package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Program is a child process. A nil *Program has not been started.
type Program struct {
	Done <-chan struct{} // closed on exit
	cmd  *exec.Cmd
}

// Start starts a program in dir (the current directory if empty) and appends its output to log. The program gets its
// own process group, so Ctrl-C does not reach it.
func Start(log, dir, name string, args ...string) (*Program, error) {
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
	return &Program{Done: done, cmd: cmd}, nil
}

// PID returns the process ID, or 0 if the program is not running.
func (p *Program) PID() int {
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
func (p *Program) Signal(s os.Signal) error { return p.cmd.Process.Signal(s) }

// Kill kills the program and waits for it to exit.
func (p *Program) Kill() {
	_ = p.cmd.Process.Kill()
	<-p.Done
}

// Await polls ok every 5 ms until it returns true. It fails on timeout or when ctx is done.
func Await(ctx context.Context, within time.Duration, what string, ok func() bool) error {
	for began := time.Now(); !ok(); Sleep(ctx, 5*time.Millisecond) {
		if ctx.Err() != nil {
			return errors.New("interrupted")
		}
		if time.Since(began) > within {
			return fmt.Errorf("%s: timed out after %v", what, within)
		}
	}
	return nil
}
