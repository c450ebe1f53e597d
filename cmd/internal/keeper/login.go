package keeper

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgregent/pgregent/internal/pg/pgwire"
)

// A permanentError is a failure of a login that the proxy has detected itself, and that another attempt would not change.
type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// A dialFunc connects to one server.
type dialFunc func(context.Context) (net.Conn, error)

// login opens a backend for the session, and runs warmUpSQL on it unless that is empty. The notices are those that the server has sent.
func (s *session) login(ctx context.Context, dial dialFunc, verifier *tls.Config, warmUpSQL string) (b *backend, notices []byte, err error) {
	config := s.keeper.loginDefaults.Copy()
	config.User, config.Database, config.Password = s.startup.user(), s.startup.database(), s.password
	config.RuntimeParams = s.startup.parameters
	config.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		notices = append(notices, encode((*pgproto3.NoticeResponse)(errorResponse((*pgconn.PgError)(n))))...)
	}
	// pgconn's errors do not wrap all causes, and it dials again to cancel a login that has failed.
	var ownErr error
	config.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
		if network != "tcp" {
			return nil, net.ErrClosed
		}
		var conn net.Conn
		conn, ownErr = dialTLS(ctx, dial, verifier)
		return conn, ownErr
	}
	config.BuildFrontend = func(server io.Reader, w io.Writer) *pgproto3.Frontend {
		return pgproto3.NewFrontend(&firstResponse{Reader: server, handle: func(method uint32) error {
			ownErr = s.prepareAuthentication(method)
			config.Password = s.password
			return ownErr
		}}, w)
	}
	conn, err := pgconn.ConnectConfig(ctx, config)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return nil, nil, pgErr // Its wrapping names a host that does not exist.
	} else if err != nil {
		return nil, nil, cmp.Or(ownErr, err)
	}
	if warmUpSQL != "" {
		err = conn.Exec(ctx, warmUpSQL).Close()
	}
	// On a busy machine, pgconn may have left a read running, which would take the next response.
	if err = cmp.Or(err, conn.SyncConn(ctx)); err != nil {
		_ = conn.Close(ctx)
		return nil, nil, err
	}
	hijacked, err := conn.Hijack()
	if err != nil {
		return nil, nil, err
	}
	encrypted := hijacked.Conn.(*tls.Conn)
	socket := encrypted.NetConn().(*transport)
	socket.stream = direct(socket.Conn)
	return &backend{
		conn:       encrypted,
		socket:     socket.Conn,
		tls:        verifier,
		key:        pgproto3.CancelRequest{ProcessID: hijacked.PID, SecretKey: bytes.Clone(hijacked.SecretKey)},
		parameters: hijacked.ParameterStatuses,
		done:       make(chan struct{}),
	}, notices, nil
}

// prepareAuthentication obtains what the server's authentication method needs.
func (s *session) prepareAuthentication(method uint32) (err error) {
	switch method {
	case pgproto3.AuthTypeOk:
	case pgproto3.AuthTypeCleartextPassword, pgproto3.AuthTypeMD5Password, pgproto3.AuthTypeSASL:
		if s.password == "" && !s.isOpen {
			s.password, err = askPassword(s.client)
		}
	default:
		err = errors.New("the server requires Kerberos, which works only with TLS on the proxy's address for forwarding")
	}
	if err != nil {
		return permanentError{err}
	}
	return nil
}

// firstResponse passes the type of the server's authentication request to handle, before pgconn sees it.
type firstResponse struct {
	io.Reader
	handle func(method uint32) error
}

func (r *firstResponse) Read(data []byte) (int, error) {
	handle := r.handle
	if handle == nil {
		return r.Reader.Read(data)
	}
	r.handle = nil
	const requestLength = 9 // No error is shorter than an authentication request.
	n, err := io.ReadAtLeast(r.Reader, data, requestLength)
	if err == nil && data[0] == 'R' {
		err = handle(binary.BigEndian.Uint32(data[5:]))
	}
	if err != nil {
		return 0, err
	}
	return n, nil
}

// A transport carries TLS. The proxy must see a login's traffic to admit the next one, so the stream becomes direct only afterward.
type transport struct {
	net.Conn
	stream io.ReadWriter
}

func (t *transport) Read(data []byte) (int, error)  { return t.stream.Read(data) }
func (t *transport) Write(data []byte) (int, error) { return t.stream.Write(data) }

// dialTLS connects to a server and verifies it.
func dialTLS(ctx context.Context, dial dialFunc, config *tls.Config) (net.Conn, error) {
	conn, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	response := make([]byte, 1)
	if _, err = conn.Write(pgwire.NewPacket(pgwire.SSLRequestCode, "")); err == nil {
		_, err = io.ReadFull(conn, response)
	}
	encrypted := tls.Client(&transport{conn, conn}, config)
	switch {
	case err != nil:
	case response[0] == 'N':
		err = permanentError{errors.New("the server does not offer TLS, which a kept session requires; turn on its parameter ssl")}
	case response[0] != 'S':
		err = errors.New("the server cannot start a backend")
	default:
		err = encrypted.Handshake()
		if _, isNetwork := errors.AsType[net.Error](err); err != nil && !isNetwork && !isEOF(err) {
			err = permanentError{fmt.Errorf("cannot verify the server: %w", err)}
		}
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return encrypted, nil
}

func isEOF(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) }

func errorResponse(e *pgconn.PgError) *pgproto3.ErrorResponse {
	return &pgproto3.ErrorResponse{Severity: e.Severity, SeverityUnlocalized: e.SeverityUnlocalized, Code: e.Code, Message: e.Message,
		Detail: e.Detail, Hint: e.Hint, Where: e.Where, File: e.File, Line: e.Line, Routine: e.Routine}
}
