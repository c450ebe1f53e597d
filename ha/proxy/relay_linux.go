package proxy

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	maxLoops = 8
	// yieldInterval is below the 10 ms after which the Go runtime preempts a goroutine. The runtime's monitor thread
	// polls every 20 µs after it has taken the processor from one that is in a system call.
	yieldInterval = 5 * time.Millisecond
)

// epollRelay copies in a few event loops. A message costs one read, one write and a share of an epoll_wait, whereas a
// goroutine on Go's poller adds a read that fails with EAGAIN and often the wakeup of a second thread. An idle session
// has neither a goroutine nor a buffer.
type epollRelay struct {
	loops []*eventLoop
	next  atomic.Uint32
}

// newRelay starts event loops that run in tasks until ctx is canceled.
func newRelay(ctx context.Context, tasks *sync.WaitGroup) (relay, error) {
	r := new(epollRelay)
	// A busy loop keeps its processor, so half of them are left to the rest of the program.
	for range min(max(runtime.GOMAXPROCS(0)/2, 1), maxLoops) {
		l, err := newEventLoop()
		if err != nil {
			return nil, err
		}
		r.loops = append(r.loops, l)
		tasks.Go(func() { l.run(ctx) })
	}
	return r, nil
}

func (r *epollRelay) forward(ctx context.Context, client, server *net.TCPConn, t *traffic, done func()) {
	clientFD, clientErr := duplicate(client)
	serverFD, serverErr := duplicate(server)
	if clientErr != nil || serverErr != nil {
		// The process is short of file descriptors, but the session can continue on those that it has.
		_ = unix.Close(clientFD)
		_ = unix.Close(serverFD)
		portableRelay{}.forward(ctx, client, server, t, done)
		return
	}
	// Closing the originals removes the sockets from Go's poller, which would otherwise wake up for every message.
	_ = client.Close()
	_ = server.Close()
	r.loops[r.next.Add(1)%uint32(len(r.loops))].add(ctx, clientFD, serverFD, t, done)
}

// duplicate returns a new descriptor of the socket of conn, or -1 and an error.
func duplicate(conn *net.TCPConn) (int, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return -1, err
	}
	fd := -1
	controlErr := raw.Control(func(original uintptr) { fd, err = unix.FcntlInt(original, unix.F_DUPFD_CLOEXEC, 0) })
	return fd, errors.Join(controlErr, err)
}

// An eventLoop serves its sockets with level-triggered epoll.
type eventLoop struct {
	epoll  int
	wakeup int // an eventfd that interrupts epoll_wait

	mu      sync.Mutex
	sockets map[int32]*socket // by descriptor; nil after the loop has stopped
	buffer  [bufferSize]byte
}

// A socket is one side of a session. The loop's mutex guards it.
type socket struct {
	fd      int // -1 after the session has ended
	peer    *socket
	events  uint32 // the events for which fd is registered
	backlog []byte // data from the peer that did not fit into the send buffer; the peer is not read meanwhile
	ended   bool   // the socket has been read to its end
	written bool   // the socket may have unacknowledged data
	done    func()

	isClient bool
	traffic  *traffic
}

func newEventLoop() (*eventLoop, error) {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	wakeup, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err == nil {
		err = unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, wakeup, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(wakeup)})
	}
	if err != nil {
		_ = unix.Close(epoll)
		_ = unix.Close(wakeup)
		return nil, os.NewSyscallError("eventfd", err)
	}
	return &eventLoop{epoll: epoll, wakeup: wakeup, sockets: make(map[int32]*socket)}, nil
}

// add starts to relay between two sockets.
func (l *eventLoop) add(ctx context.Context, clientFD, serverFD int, t *traffic, done func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	client := &socket{fd: clientFD, isClient: true, traffic: t}
	server := &socket{fd: serverFD, peer: client, traffic: t}
	client.peer = server
	stop := context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.abort(client)
	})
	client.done = func() {
		stop()
		done()
	}
	server.done = client.done
	if l.sockets == nil {
		l.abort(client)
		return
	}
	l.sockets[int32(clientFD)] = client
	l.sockets[int32(serverFD)] = server
	l.settle(client)
}

// run serves events until ctx is canceled, and then resets all sessions.
func (l *eventLoop) run(ctx context.Context) {
	var supervisor sync.WaitGroup
	supervisor.Go(func() { l.supervise(ctx) })
	events := make([]unix.EpollEvent, 128)
	yielded := time.Now()
	for ctx.Err() == nil {
		// The arguments are valid, so the only possible error is EINTR.
		n, _ := unix.EpollWait(l.epoll, events, -1)
		l.mu.Lock()
		for _, event := range events[:max(n, 0)] {
			// An event may be for an earlier socket with the same descriptor. It then causes a harmless EAGAIN.
			if s := l.sockets[event.Fd]; s != nil {
				l.handle(s, event.Events)
			}
		}
		l.mu.Unlock()
		if time.Since(yielded) > yieldInterval {
			runtime.Gosched()
			yielded = time.Now()
		}
	}
	supervisor.Wait()

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.sockets {
		l.abort(s)
	}
	l.sockets = nil
	_ = unix.Close(l.epoll)
	_ = unix.Close(l.wakeup)
}

// supervise checks the peers periodically, and wakes the loop when ctx is canceled.
func (l *eventLoop) supervise(ctx context.Context) {
	for {
		select {
		case <-time.After(checkInterval):
			l.abortUnresponsive(peerTimeout)
		case <-ctx.Done():
			_, _ = unix.Write(l.wakeup, []byte{1, 0, 0, 0, 0, 0, 0, 0})
			return
		}
	}
}

// abortUnresponsive resets the sessions whose data has not been acknowledged for timeout. TCP sends no keepalives on
// such a connection, and retransmits for 15 minutes. TCP_USER_TIMEOUT is no remedy, because it also disconnects a live
// peer that does not read for that long, such as a server whose COPY waits for a lock.
// See test/upstream/tcp-user-timeout-aborts-copy.sh.
func (l *eventLoop) abortUnresponsive(timeout time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.sockets {
		if !s.written {
			continue
		}
		var isDead bool
		if s.written, isDead = checkPeer(s.fd, timeout); isDead {
			l.abort(s)
		}
	}
}

// checkPeer reports whether a socket has unacknowledged data, and whether its peer has acknowledged nothing for timeout.
func checkPeer(fd int, timeout time.Duration) (isOutstanding, isDead bool) {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return true, false
	}
	// One window probe may be in flight to a live peer, long after it has acknowledged the previous one.
	retrying := info.Retransmits > 0 || info.Probes > 1
	return info.Unacked > 0 || info.Notsent_bytes > 0, retrying && time.Duration(info.Last_ack_recv)*time.Millisecond >= timeout
}

// isUnresponsive is the check of abortUnresponsive for a connection that no event loop serves.
func isUnresponsive(conn *net.TCPConn) (isDead bool) {
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _, isDead = checkPeer(int(fd), peerTimeout) })
	}
	return isDead
}

// handle serves the events of s. It learns of errors and hangups from the read or write that they cause.
func (l *eventLoop) handle(s *socket, events uint32) {
	if len(s.backlog) > 0 && events&^unix.EPOLLIN != 0 {
		if err := s.send(s.backlog); err != nil {
			l.fail(s)
			return
		}
	}
	if s.readable() && events&^unix.EPOLLOUT != 0 {
		n, err := transfer(unix.SYS_RECVFROM, s.fd, l.buffer[:], 0)
		switch {
		case err != nil, n > 0 && !s.traffic.record(s.isClient, n):
			l.abort(s)
			return
		case n == 0:
			s.ended = true
			_ = unix.Shutdown(s.peer.fd, unix.SHUT_WR)
		case n > 0:
			if err := s.peer.send(l.buffer[:n]); err != nil {
				l.fail(s.peer)
				return
			}
		}
	}
	l.settle(s)
}

func (s *socket) readable() bool { return !s.ended && len(s.peer.backlog) == 0 }

// send writes data, which is either new or the backlog, and keeps what does not fit as the backlog.
func (s *socket) send(data []byte) error {
	n, err := transfer(unix.SYS_SENDTO, s.fd, data, unix.MSG_NOSIGNAL)
	if err != nil {
		return err
	}
	s.written = true
	switch rest := data[max(n, 0):]; {
	case len(rest) == 0:
		s.backlog = nil
	case s.backlog == nil:
		s.backlog = bytes.Clone(rest)
	default:
		s.backlog = rest
	}
	return nil
}

// transfer calls recvfrom or sendto. It returns -1 and no error if the socket is not ready. The call cannot block, so
// it bypasses the Go scheduler.
func transfer(call uintptr, fd int, data []byte, flags uintptr) (int, error) {
	n, _, errno := unix.RawSyscall6(call, uintptr(fd), uintptr(unsafe.Pointer(&data[0])), uintptr(len(data)), flags, 0, 0)
	switch errno {
	case 0:
		return int(n), nil
	case unix.EAGAIN, unix.EINTR:
		return -1, nil
	}
	return -1, errno
}

// settle closes the session of s if both directions have ended, and otherwise registers the events that it waits for.
func (l *eventLoop) settle(s *socket) {
	switch {
	case s.ended && s.peer.ended:
		l.close(s)
	case l.register(s) != nil || l.register(s.peer) != nil:
		l.abort(s)
	}
}

func (l *eventLoop) register(s *socket) error {
	var events uint32
	if s.readable() {
		events |= unix.EPOLLIN
	}
	if len(s.backlog) > 0 {
		events |= unix.EPOLLOUT
	}
	return l.setEvents(s, events)
}

func (l *eventLoop) setEvents(s *socket, events uint32) error {
	op := unix.EPOLL_CTL_MOD
	switch {
	case events == s.events:
		return nil
	case events == 0:
		// epoll reports a hangup even with an empty mask, and the loop would spin.
		op = unix.EPOLL_CTL_DEL
	case s.events == 0:
		op = unix.EPOLL_CTL_ADD
	}
	s.events = events
	return unix.EpollCtl(l.epoll, op, s.fd, &unix.EpollEvent{Events: events, Fd: int32(s.fd)})
}

// fail resets the session after a write to s has failed. It first passes on what s has received, which may be the
// error that a server sent before it closed the connection.
func (l *eventLoop) fail(s *socket) {
	for s.readable() {
		n, _ := transfer(unix.SYS_RECVFROM, s.fd, l.buffer[:], 0)
		if n <= 0 || s.peer.send(l.buffer[:n]) != nil {
			break
		}
	}
	l.abort(s)
}

// abort resets both connections of the session of s, unless it has ended.
func (l *eventLoop) abort(s *socket) {
	if s.fd < 0 {
		return
	}
	for _, side := range []*socket{s, s.peer} {
		_ = unix.SetsockoptLinger(side.fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	}
	l.close(s)
}

func (l *eventLoop) close(s *socket) {
	for _, side := range []*socket{s, s.peer} {
		// Closing alone leaves the socket registered while a child process that is being started shares it.
		_ = l.setEvents(side, 0)
		delete(l.sockets, int32(side.fd))
		_ = unix.Close(side.fd)
		side.fd = -1
	}
	s.done()
}
