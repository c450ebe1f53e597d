package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

// portableRelay copies with two goroutines per session.
type portableRelay struct{}

var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

func (portableRelay) forward(ctx context.Context, client, server *net.TCPConn, t *traffic, done func()) {
	defer done()
	abort := func() {
		reset(client)
		reset(server)
	}
	stop := context.AfterFunc(ctx, abort)
	defer stop()
	results := make(chan error, 2)
	run := func(dst, src *net.TCPConn) {
		readErr, writeErr := copyStream(dst, src, t, src == client)
		switch {
		case readErr != nil:
			abort()
		case writeErr != nil:
			// The other direction may still have to deliver the error that a server sent before it closed.
			_ = src.SetWriteDeadline(time.Now().Add(time.Second))
		default:
			_ = dst.CloseWrite()
		}
		results <- errors.Join(readErr, writeErr)
	}
	go run(server, client)
	run(client, server)
	if errors.Join(<-results, <-results) != nil {
		abort()
		return
	}
	_ = client.Close()
	_ = server.Close()
}

// copyStream copies until src ends. It holds a large buffer only while reads fill a small one, so that an idle
// session needs little memory.
func copyStream(dst, src *net.TCPConn, t *traffic, fromClient bool) (readErr, writeErr error) {
	small := make([]byte, 1024)
	var large *[bufferSize]byte
	for {
		buffer := small
		if large != nil {
			buffer = large[:]
		}
		n, err := src.Read(buffer)
		if errors.Is(err, io.EOF) {
			return nil, nil
		}
		if err != nil {
			return err, nil
		}
		if !t.record(fromClient, n) {
			return net.ErrClosed, nil
		}
		if _, err := dst.Write(buffer[:n]); err != nil {
			return nil, err
		}
		if large != nil {
			buffers.Put(large)
			large = nil
		}
		if n == len(buffer) {
			large = buffers.Get().(*[bufferSize]byte)
		}
	}
}
