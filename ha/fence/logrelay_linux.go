package fence

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// PostgreSQL writes its log synchronously, and a process that writes to a hung disk cannot even be killed. With the file as
// its standard error, a server could then neither reload its configuration nor shut down, although its data is on a
// healthy disk. Its standard error is therefore a pipe, which the guard copies to the file.

const (
	// logPipeSize is how much output can wait for the disk, or for a suspended guard.
	logPipeSize  = 1 << 20
	logChunkSize = 32 << 10
	// logStallTimeout is how long one write of the log may hold up the server.
	logStallTimeout = time.Second
	// logDiscardInterval is how often room is made in the pipe while a write hangs.
	logDiscardInterval = 10 * time.Millisecond
)

// startLogRelay returns a pipe whose content is appended to the file at path. done is closed when all writers have closed
// the pipe and their output is written. It does not wait for the disk.
func startLogRelay(path string) (pipe *os.File, done <-chan struct{}, err error) {
	var fds [2]int
	if err := unix.Pipe2(fds[:], unix.O_CLOEXEC); err != nil {
		return nil, nil, fmt.Errorf("create a pipe for the server log: %w", err)
	}
	// If this fails, the default size only drops output sooner.
	_, _ = unix.FcntlInt(uintptr(fds[0]), unix.F_SETPIPE_SZ, logPipeSize)
	r := &logRelay{in: os.NewFile(uintptr(fds[0]), "server output")}
	r.capacity, _ = unix.FcntlInt(r.in.Fd(), unix.F_GETPIPE_SZ, 0)
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		r.copyTo(path)
	}()
	return os.NewFile(uintptr(fds[1]), "server output"), finished, nil
}

// logRelay is the reading side of the pipe.
type logRelay struct {
	in       *os.File
	capacity int   // size of the pipe, in bytes
	dropped  int64 // bytes that were discarded and are not reported yet
}

func (r *logRelay) copyTo(path string) {
	defer func() { _ = r.in.Close() }()
	out := os.Stderr
	r.discardOutputIfBlocked(func() {
		if f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err == nil {
			out = f
		} else { // The disk may be full. The guard's log is already open.
			fmt.Fprintln(os.Stderr, "failed to open the server log; writing PostgreSQL's output to the guard's log:", err)
		}
	})
	if out != os.Stderr {
		defer func() { _ = out.Close() }()
	}
	for chunk := make([]byte, logChunkSize); ; {
		n, err := r.in.Read(chunk)
		if err != nil {
			return
		}
		dropped := r.dropped
		r.dropped = 0
		r.discardOutputIfBlocked(func() {
			if dropped > 0 {
				_, _ = fmt.Fprintf(out, "\npgregent: dropped %d bytes of output while the disk was stalled\n", dropped)
			}
			_, _ = out.Write(chunk[:n]) // PostgreSQL ignores such errors too.
		})
	}
}

// discardOutputIfBlocked calls access. If that hangs, it discards the oldest output, so that the pipe does not fill up.
func (r *logRelay) discardOutputIfBlocked(access func()) {
	returned, discarded := make(chan struct{}), make(chan struct{})
	stalled := time.AfterFunc(logStallTimeout, func() {
		defer close(discarded)
		for {
			// A pipe can be full with half of its capacity, because a short write is never split across pages.
			waiting, _ := unix.IoctlGetInt(int(r.in.Fd()), unix.TIOCINQ)
			n, _ := io.CopyN(io.Discard, r.in, int64(max(waiting-r.capacity/4, 0)))
			r.dropped += n
			select {
			case <-returned:
				return
			case <-time.After(logDiscardInterval):
			}
		}
	})
	access()
	close(returned)
	if !stalled.Stop() {
		<-discarded
	}
}

// awaitServerLogFlush lets the last output of a stopped server reach its log before the guard exits.
func (g *guard) awaitServerLogFlush() {
	if g.serverLogDone == nil {
		return
	}
	select {
	case <-g.serverLogDone:
	case <-time.After(logStallTimeout):
	}
}
