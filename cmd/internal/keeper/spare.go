package keeper

import (
	"context"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/pg/sessionstate"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

// A spare is a backend on the candidate of a switchover, which an active session opens beforehand. A backend survives the promotion of its
// server, so the pause includes no login. Nothing is sent to a spare until the topology names its server as the primary.
type spare struct {
	*backend
	server proxy.Server
}

// spareLifetime is how long a spare waits for the cutover, which may be called off.
const spareLifetime = time.Minute

func isSameServer(a, b proxy.Server) bool { return a.Name == b.Name && a.Address == b.Address }

// openSpare logs in to the candidate of current. If that fails, the session logs in after the cutover, like an idle one.
func (s *session) openSpare(ctx context.Context, current proxy.Topology) {
	k, candidate := s.keeper, current.Candidate
	ctx, cancel := context.WithTimeout(ctx, topology.PauseTimeout)
	defer cancel()
	dial := func(ctx context.Context) (net.Conn, error) { return k.dialer.DialStandby(ctx, candidate) }
	b, _, err := s.login(ctx, dial, k.TLS(candidate, current.CACertificates), sessionstate.WarmUpSQL)
	if err != nil {
		return
	}
	opened := &spare{b, candidate}
	s.mu.Lock()
	replaced := s.spare
	s.spare = opened
	s.mu.Unlock()
	replaced.close()
	lifetime, expire := context.WithTimeout(s.ctx, spareLifetime)
	context.AfterFunc(lifetime, func() {
		expire()
		s.takeSpareIf(func(current *spare) bool { return current == opened }).close()
	})
}

// takeSpare returns the session's spare backend if that is on the given server, or else nil.
func (s *session) takeSpare(server proxy.Server) *backend {
	if taken := s.takeSpareIf(func(current *spare) bool { return isSameServer(current.server, server) }); taken != nil {
		return taken.backend
	}
	return nil
}

func (s *session) takeSpareIf(isWanted func(*spare) bool) (taken *spare) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.spare != nil && isWanted(s.spare) {
		taken, s.spare = s.spare, nil
	}
	return taken
}

func (s *spare) close() {
	if s != nil {
		_ = write(s.conn, encode(&pgproto3.Terminate{}))
		_ = s.socket.Close()
	}
}
