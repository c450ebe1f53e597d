package keeper

import (
	"context"
	"errors"
	"io"
	"time"
)

// relayRequests passes the client's messages on until the session ends, and returns the reason.
func (s *session) relayRequests() error {
	client := chunkReader{source: s.stream}
	var data []byte
	for {
		var err error
		if len(data) == 0 {
			if data, err = client.next(); err != nil {
				return s.finishRequests(err)
			}
		}
		n, err := s.forward(data)
		data = data[n:]
		if errors.Is(err, errCanceled) {
			data, err = s.discardRequest(data, &client)
		}
		if err != nil {
			return err
		}
	}
}

// forward sends as much of data as may be sent now, and returns its length. If that is nothing, it waits.
func (s *session) forward(data []byte) (n int, err error) {
	s.mu.Lock()
	if s.mustHold() {
		err = s.hold(data[0])
	}
	for err == nil && n < len(data) && (n == 0 || !s.mustHold()) {
		var length int
		length, err = s.talk.fromClient(data[n:])
		n += length
	}
	if err != nil {
		s.mu.Unlock()
		return 0, err
	}
	s.usedAt = time.Now()
	s.changed.Broadcast()
	b := s.backend
	b.writing.Lock()
	s.mu.Unlock()
	_, err = b.conn.Write(data[:n])
	b.writing.Unlock()
	if err != nil {
		s.awaitLastResponse(b) // The server may have said why it closed the connection.
	}
	return n, err
}

// mustHold reports whether the client's next byte must wait. A claim holds even the requests of a pipeline, which might otherwise never
// be idle, but lets an open transaction continue. The caller holds s.mu.
func (s *session) mustHold() bool {
	isUnavailable := s.backend == nil || s.claims > 0
	return isUnavailable && s.talk.isBetweenRequests() && !s.talk.needsClient()
}

// hold waits until a message of the given type may be sent, and connects the session if necessary. The caller holds s.mu.
func (s *session) hold(messageType byte) error {
	if messageType == 'X' && s.talk.isIdle() {
		return errClosed
	}
	ctx, cancel := context.WithTimeoutCause(s.ctx, s.keeper.requestHold(), errNoPrimary)
	defer cancel()
	ctx, s.cancelHeld = context.WithCancelCause(ctx)
	for s.mustHold() && ctx.Err() == nil {
		if s.await(ctx, func() bool { return !s.mustHold() || s.claims == 0 }) == nil && s.backend == nil {
			s.mu.Unlock()
			err := s.connect(ctx)
			s.mu.Lock()
			if err != nil && ctx.Err() == nil {
				return moveError{err}
			}
		}
	}
	err := context.Cause(ctx)
	if err == nil || errors.Is(err, errCanceled) {
		s.cancelHeld = nil
	}
	return err
}

// finishRequests handles the end of the client's stream. After an orderly end, the server still runs the requests that it has received.
func (s *session) finishRequests(err error) error {
	s.mu.Lock()
	b := s.backend
	s.talk.isEnding = s.talk.isEnding || s.ctx.Err() == nil
	s.mu.Unlock()
	if b != nil && errors.Is(err, io.EOF) {
		_ = b.conn.CloseWrite()
		if tcp, ok := b.socket.(interface{ CloseWrite() error }); ok {
			_ = tcp.CloseWrite()
		}
		s.awaitLastResponse(b)
	}
	return errClosed
}

func (s *session) awaitLastResponse(b *backend) {
	select {
	case <-b.done:
	case <-s.ctx.Done():
	}
}
