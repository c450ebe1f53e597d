package keeper

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgregent/pgregent/internal/pg/pgwire"
)

const (
	// cancelTimeout bounds the delivery of a cancel request. pgJDBC delays the result of the query until it is delivered.
	cancelTimeout = 2 * time.Second
	queryCanceled = "57014"
)

var errCanceled = errors.New("canceling statement due to user request")

// register gives s the secret of its cancel key.
func (k *Keeper) register(s *session) {
	secret := make([]byte, 4)
	if s.startup.version >= pgproto3.ProtocolVersion32 {
		secret = make([]byte, 32)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for s.secret == "" || k.sessions[s.secret] != nil {
		_, _ = rand.Read(secret) // never fails
		s.secret = string(secret)
	}
	k.sessions[s.secret] = s
}

func (k *Keeper) unregister(s *session) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.sessions, s.secret)
}

// sessionToCancel returns the session whose key a CancelRequest has, or nil.
func (k *Keeper) sessionToCancel(packet pgwire.Packet) *session {
	var request pgproto3.CancelRequest
	if request.Decode(packet[4:]) != nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.sessions[string(request.SecretKey)]; s != nil && s.pid.Load() == request.ProcessID {
		return s
	}
	return nil
}

// cancelRequest cancels the request that the session is running or that is being held. It returns when the server has signaled the backend,
// because a client that continued earlier could have its next query canceled.
func (s *session) cancelRequest() {
	s.mu.Lock()
	b, isIdle := s.backend, s.talk.isIdle()
	if isIdle && s.cancelHeld != nil {
		s.cancelHeld(errCanceled)
	}
	s.mu.Unlock()
	if isIdle {
		return
	}
	ctx, cancel := context.WithTimeout(s.keeper.ctx, cancelTimeout)
	defer cancel()
	server := b.conn.RemoteAddr()
	conn, err := dialTLS(ctx, func(ctx context.Context) (net.Conn, error) {
		return s.keeper.dialer.DialContext(ctx, server.Network(), server.String())
	}, b.tls)
	if err != nil {
		return // The protocol has no way to report a failure.
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	if write(conn, encode(&b.key)) == nil {
		_, _ = io.Copy(io.Discard, conn)
	}
}

// discardRequest fails the request at the start of data, which was canceled while it was held, and returns what follows it. Like a
// server, it skips the messages of the extended protocol up to the next Sync.
func (s *session) discardRequest(data []byte, client *chunkReader) (rest []byte, err error) {
	lastType := data[0]
	switch lastType {
	case 'Q', 'F':
	case 'P', 'B', 'D', 'E', 'C':
		lastType = 'S'
	default: // The message asks for nothing that could fail.
		return data, nil
	}
	if err := s.reply(pgwire.ErrorResponse("ERROR", queryCanceled, errCanceled.Error())); err != nil {
		return nil, err
	}
	var splitter pgwire.Splitter
	for {
		if len(data) == 0 {
			if data, err = client.next(); err != nil {
				return nil, errClosed
			}
		}
		p, err := splitter.Next(data)
		if err != nil {
			return nil, err
		}
		if data = data[len(p.Raw):]; p.IsLast && p.Type == lastType {
			return data, s.reply(encode(&pgproto3.ReadyForQuery{TxStatus: 'I'}))
		}
	}
}
