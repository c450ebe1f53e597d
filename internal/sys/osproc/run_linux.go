package osproc

import (
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Run is like cmd.Run, and calls started once the process runs. cmd.Stdout and cmd.Stderr must be different writers.
//
// The writers receive everything that the process has written. Package exec does not guarantee that: when cmd.WaitDelay has
// passed, it discards the unread output, although the cause may be a stall of this process instead of a child that keeps the
// pipe open. Run limits only the wait for such a child, and does not report it as an error.
func Run(cmd *exec.Cmd, started func()) (err error) {
	var pipes []*outputPipe
	defer func() {
		deadline := time.Now().Add(cmd.WaitDelay)
		for _, p := range pipes {
			err = cmp.Or(err, p.finish(deadline))
		}
	}()
	for _, output := range []*io.Writer{&cmd.Stdout, &cmd.Stderr} {
		if *output == nil {
			continue
		}
		p, err := newOutputPipe(*output)
		if err != nil {
			return err
		}
		pipes, *output = append(pipes, p), p.writeEnd
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	started()
	return cmd.Wait()
}

// outputPipe copies an output of a process to a writer.
type outputPipe struct {
	readEnd, writeEnd *os.File
	copied            chan error
}

func newOutputPipe(w io.Writer) (*outputPipe, error) {
	readEnd, writeEnd, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	p := &outputPipe{readEnd: readEnd, writeEnd: writeEnd, copied: make(chan error, 1)}
	go func() {
		err := p.copyTo(w)
		_ = readEnd.Close() // If the writer has failed, the process must not block on the full pipe.
		p.copied <- err
	}()
	return p, nil
}

// copyTo copies until the end of the file, or until the deadline and then whatever the pipe holds.
func (p *outputPipe) copyTo(w io.Writer) error {
	if _, err := io.Copy(w, struct{ io.Reader }{p.readEnd}); !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	conn, err := p.readEnd.SyscallConn()
	if err != nil {
		return err
	}
	// The descriptor does not block, and one read empties a pipe of the largest size that an unprivileged process can set.
	rest, n := make([]byte, 1<<20), 0
	if err := conn.Control(func(fd uintptr) { n, _ = syscall.Read(int(fd), rest) }); err != nil || n <= 0 {
		return err
	}
	_, err = w.Write(rest[:n])
	return err
}

// finish waits until the output is copied. The process must have exited.
func (p *outputPipe) finish(deadline time.Time) error {
	_ = p.writeEnd.Close()
	_ = p.readEnd.SetReadDeadline(deadline) // It fails if the copy has ended.
	return <-p.copied
}
