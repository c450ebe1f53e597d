package proxy

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/pgregent/pgregent/internal/pg/pgwire"
)

// startupTimeout bounds the wait for a client's packet and for the server's response to it. It is the default of
// PostgreSQL's authentication_timeout.
const startupTimeout = time.Minute

var (
	// errTurnedAway means that the server did not take a connection, and that the client has seen nothing of it.
	errTurnedAway = errors.New("the server turned the connection away")
	// errAnswered means that the client has its answer and gets no session.
	errAnswered = errors.New("the client has been answered")
	// errTakenOver means that Config.TakeOver has the client's connection.
	errTakenOver = errors.New("the client has been taken over")
	errLoop      = errors.New("the address is the proxy's own")
)

// A startup takes a client's connection from its first packet to the first response of a server. Until then the packet
// can be repeated to another server, so a client does not notice a server that stops before the topology says so.
type startup struct {
	router *router
	client *net.TCPConn
	packet pgwire.Packet // the client's latest packet, which no server has answered
}

// serve connects client to a server and hands both connections to the relay. It calls done once client is closed.
func (r *router) serve(client *net.TCPConn, relay relay, done func()) {
	stop := context.AfterFunc(r.ctx, func() { reset(client) })
	defer stop()
	s, server, err := (&startup{router: r, client: client}).run()
	switch {
	case err == nil:
		relay.forward(s.ctx, client, server, &s.traffic, func() {
			r.release(s)
			done()
		})
		return
	case errors.Is(err, errTakenOver):
	case errors.Is(err, errAnswered):
		_ = client.Close()
	default:
		reset(client)
	}
	done()
}

// run returns an established session and its connection to the server.
func (u *startup) run() (*session, *net.TCPConn, error) {
	r := u.router
	if err := u.readPacket(); err != nil {
		return nil, nil, err
	}
	if u.offer(false) {
		return nil, nil, errTakenOver
	}
	req := request{deadline: time.Now().Add(r.config.Hold)}
	needsAffinity := r.route == Read && !r.config.SpreadSessions
	if needsAffinity && u.packet.StartsEncryption() {
		req.client = addrPort(u.client.RemoteAddr()).Addr()
	}
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		_, changed := r.available()
		s, server, err := r.connect(r.ctx, req)
		if err != nil {
			return nil, nil, err
		}
		if err = u.negotiate(s, server); err == nil {
			return s, server, nil
		}
		_ = server.Close()
		r.release(s)
		if !errors.Is(err, errTurnedAway) {
			return nil, nil, err
		}
		req.avoid = s.backend
		select {
		case <-changed:
		case <-time.After(backoff):
		}
	}
}

// readPacket reads the client's next packet. If that is a cancel request, it delivers it and returns errAnswered.
func (u *startup) readPacket() error {
	_ = u.client.SetReadDeadline(time.Now().Add(startupTimeout))
	p, err := pgwire.ReadPacket(u.client)
	if err != nil {
		return err
	}
	_ = u.client.SetReadDeadline(time.Time{})
	u.packet = p
	switch {
	case !p.IsCancel():
		return nil
	case u.offer(false):
		return errTakenOver
	}
	u.router.forwardCancel(p)
	return errAnswered
}

// offer reports whether Config.TakeOver takes the client.
func (u *startup) offer(isRefused bool) bool {
	r := u.router
	isLocal := addrPort(u.client.RemoteAddr()).Addr().IsLoopback()
	isEligible := r.route == Primary && isLocal && !u.packet.StartsEncryption()
	return isEligible && r.config.TakeOver != nil && r.config.TakeOver(u.client, u.packet, isRefused)
}

// negotiate relays packets and responses until the server has taken the connection, and then establishes s.
func (u *startup) negotiate(s *session, server *net.TCPConn) error {
	if err := u.admit(s, server); err != nil {
		return err
	}
	stop := context.AfterFunc(s.ctx, func() { reset(server) })
	defer stop()
	for {
		response, err := exchange(server, u.packet)
		if err != nil || pgwire.IsError(response, pgwire.CannotConnectNow) {
			return errTurnedAway
		}
		if pgwire.IsError(response, pgwire.InvalidAuthorization) && u.offer(true) {
			return errTakenOver
		}
		s.traffic.countResponse()
		declined := u.packet.IsEncryptionRequest() && string(response) == "N"
		if !declined && !u.router.establish(s, u.packet.StartsEncryption()) {
			return errTurnedAway
		}
		if _, err := u.client.Write(response); err != nil || !declined {
			return err
		}
		if err := u.readPacket(); err != nil {
			return err
		}
	}
}

// admit checks a new connection to a server before anything is sent on it.
func (u *startup) admit(s *session, server *net.TCPConn) error {
	r := u.router
	if addrPort(server.RemoteAddr()) == addrPort(u.client.LocalAddr()) {
		// The proxy would connect to itself until it has no file descriptors left.
		r.markUnreachable(s, errLoop)
		return errLoop
	}
	if r.config.Admit == nil {
		return nil
	}
	switch err := r.config.Admit(addrPort(u.client.RemoteAddr()).Addr(), addrPort(server.LocalAddr()).Addr(), s.server); {
	case err == nil:
		return nil
	case errors.Is(err, ErrRedial):
		return errTurnedAway
	}
	r.mu.Lock()
	r.stats.Refused++
	r.mu.Unlock()
	_, _ = u.client.Write(pgwire.ErrorResponse("FATAL", pgwire.InvalidAuthorization, "the pgregent proxy does not forward connections from this address"))
	return errAnswered
}

// exchange sends p and returns the first bytes of the response. The start of a direct TLS handshake has no response.
func exchange(server *net.TCPConn, p pgwire.Packet) ([]byte, error) {
	if _, err := server.Write(p); err != nil || p.IsDirectTLS() {
		return nil, err
	}
	_ = server.SetReadDeadline(time.Now().Add(startupTimeout))
	response := make([]byte, 512)
	n, err := server.Read(response)
	_ = server.SetReadDeadline(time.Time{})
	return response[:n], err
}

// addrPort converts the address of a TCP connection. An IPv4 client of a dual-stack listener gets its IPv4 address.
func addrPort(addr net.Addr) netip.AddrPort {
	a := addr.(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}
