package zookeeper

import (
	"encoding/binary"
	"net"
	"sync"
	"time"
)

// The parts of ZooKeeper's wire protocol (jute) needed to learn what the library does not expose: the TTL that the
// server granted, and whether a close request was acknowledged.
const (
	headerSize = 20  // a message's length prefix and its first 16 bytes
	opClose    = -11 // closeSession
)

// headerInspectingConn wraps a TCP connection of the library. It limits the handshake, for which the library allows ten
// times the normal timeout, and inspects the message headers.
type headerInspectingConn struct {
	net.Conn
	server            string
	handshakeDeadline time.Time // deadline of the handshake

	onHandshake func(ttl time.Duration, session int64)
	onCloseAck  func() // called when the server acknowledges the close request

	closed             chan struct{} // closed by Close
	closeOnce          sync.Once
	sessionEstablished bool // a session was established; guarded by zkClient.mu

	mu            sync.Mutex
	handshakeDone bool  // the connect response has arrived
	closeSent     bool  // the close request was sent
	closeXid      int32 // request ID (xid) of the close request
	headerBuf     []byte
	zxid          int64 // highest zxid in a response; the server has everything up to it
	bytesToSkip   int   // remaining bytes of the current message
}

// SetReadDeadline implements net.Conn.
func (w *headerInspectingConn) SetReadDeadline(t time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.handshakeDone {
		t = w.handshakeDeadline
	}
	return w.Conn.SetReadDeadline(t)
}

// Close implements net.Conn.
func (w *headerInspectingConn) Close() error {
	w.closeOnce.Do(func() { close(w.closed) })
	return w.Conn.Close()
}

// Write implements net.Conn. The library writes one whole request per call. A failure closes the connection but is not
// returned; the library notices when it reads. After a write error it would complete the request twice, or three times
// during Close, which overflows the response channel and blocks its goroutine forever.
func (w *headerInspectingConn) Write(b []byte) (int, error) {
	if len(b) >= 12 && int32(binary.BigEndian.Uint32(b[8:])) == opClose {
		w.mu.Lock()
		w.closeSent, w.closeXid = true, int32(binary.BigEndian.Uint32(b[4:]))
		w.mu.Unlock()
	}
	if _, err := w.Conn.Write(b); err != nil {
		_ = w.Close()
	}
	return len(b), nil
}

// Read implements net.Conn.
func (w *headerInspectingConn) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	w.scanMessages(b[:n])
	return n, err
}

// scanMessages tracks the message boundaries in received bytes.
func (w *headerInspectingConn) scanMessages(b []byte) {
	for len(b) > 0 {
		if n := min(w.bytesToSkip, len(b)); n > 0 {
			w.bytesToSkip -= n
			b = b[n:]
			continue
		}
		n := min(headerSize-len(w.headerBuf), len(b))
		w.headerBuf = append(w.headerBuf, b[:n]...)
		b = b[n:]
		if len(w.headerBuf) == headerSize {
			w.bytesToSkip = max(int(binary.BigEndian.Uint32(w.headerBuf))-(headerSize-4), 0)
			w.handleHeader(w.headerBuf)
			w.headerBuf = w.headerBuf[:0]
		}
	}
}

// handleHeader processes the header of a received message.
func (w *headerInspectingConn) handleHeader(head []byte) {
	w.mu.Lock()
	first := !w.handshakeDone
	w.handshakeDone = true
	// Pings and events have a negative xid.
	if xid := int32(binary.BigEndian.Uint32(head[4:])); !first && xid > 0 {
		w.zxid = max(w.zxid, int64(binary.BigEndian.Uint64(head[8:])))
	}
	closeAcked := w.closeSent && int32(binary.BigEndian.Uint32(head[4:])) == w.closeXid
	w.mu.Unlock()
	switch {
	case first:
		ttl := time.Duration(int32(binary.BigEndian.Uint32(head[8:]))) * time.Millisecond
		w.onHandshake(ttl, int64(binary.BigEndian.Uint64(head[12:])))
	case closeAcked:
		w.onCloseAck()
	}
}
