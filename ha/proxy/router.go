package proxy

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/pgregent/pgregent/internal/sys/hostcache"
)

const (
	// dialTimeout allows for one retransmission of the SYN.
	dialTimeout = 2 * time.Second
	// minBackoff and maxBackoff bound the time between attempts to reach a server or to listen.
	minBackoff = 20 * time.Millisecond
	maxBackoff = 250 * time.Millisecond
)

// keepAlive detects a dead peer of an idle connection after peerTimeout.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: peerTimeout / 2, Interval: peerTimeout / 10, Count: 5}

// peerTimeout is how long a client or a server may leave TCP segments unacknowledged.
const peerTimeout = 20 * time.Second

// checkInterval is the time between checks for peers that have stopped acknowledging data.
const checkInterval = peerTimeout / 4

// dialTCP connects to a server.
func dialTCP(ctx context.Context, address string) (*net.TCPConn, error) {
	dialer := hostcache.Dialer{Timeout: dialTimeout, KeepAliveConfig: keepAlive}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}

// reset closes conn with a TCP reset. After an orderly close, database/sql would not retry the next statement.
func reset(conn *net.TCPConn) {
	_ = conn.SetLinger(0)
	_ = conn.Close()
}

// A router assigns the connections of one route to servers, and ends those that the topology no longer allows.
type router struct {
	ctx    context.Context
	route  Route
	config Config
	log    *slog.Logger

	mu       sync.Mutex
	topology Topology
	backends map[backendKey]*backend // the servers that are listed for the route or have sessions
	targets  []*backend              // where new connections go
	changed  chan struct{}           // closed and replaced when the targets change
	turn     uint                    // rotates the choice among targets with equally many sessions
	stats    Stats

	logins     chan struct{} // holds a value for each login that has been admitted
	surgeUntil time.Time     // until when logins must be admitted

	holdLogged bool // the log says why there is no target
}

// backendKey identifies a server. A member that has moved to another address is a different server.
type backendKey struct{ name, address string }

// A backend is the state of one server in a router. The router's mutex guards it.
type backend struct {
	server    Server
	listed    bool // the topology offers the server for this route, whatever its lag and site
	primary   bool // the server was listed as the primary
	sessions  map[*session]struct{}
	encrypted map[netip.Addr]int // the number of encrypted sessions by client address
	stopProbe context.CancelFunc // not nil while the server is unreachable
	drain     *time.Timer        // not nil while the server does not qualify for reads
	finishing bool               // the server has not qualified for drainDelay, and takes no further requests
}

// A session is a connection's claim on a server, from before the dial until release.
type session struct {
	// ctx is canceled when the connection must be reset, and by release.
	ctx     context.Context
	cancel  context.CancelFunc
	server  Server
	backend *backend
	client  netip.Addr // valid if the session is counted in backend.encrypted
	// established is set once the client depends on this server. Until then the proxy can try another.
	established bool
	traffic     traffic
	check       primaryCheck // must pass after the dial
}

func newRouter(ctx context.Context, route Route, config Config) *router {
	return &router{
		ctx:      ctx,
		route:    route,
		config:   config,
		log:      config.Log.With("route", route.String()),
		backends: make(map[backendKey]*backend),
		changed:  make(chan struct{}),
		logins:   make(chan struct{}, concurrentLogins),
		// Proxies that each serve a single client must not all begin with the same standby.
		turn: uint(rand.Uint32()),
	}
}

func (r *router) setTopology(topology Topology) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.topology = topology
	r.reconcile()
}

// reconcile derives the targets from the topology and from the reachability of the servers.
func (r *router) reconcile() {
	for _, b := range r.backends {
		b.listed = false
	}
	var standbys, primary []*backend
	if r.route == Read {
		for _, server := range r.topology.Standbys {
			if b := r.list(server, false); server.Lag <= r.config.MaxLag {
				standbys = append(standbys, b)
			}
		}
	}
	usesPrimary := r.route == Primary || r.config.ReadFallback
	if usesPrimary && r.topology.Primary.Address != "" {
		primary = append(primary, r.list(r.topology.Primary, true))
	}

	candidates := reachable(standbys)
	targets := r.prefer(preferUnimpaired(candidates), reachable(primary))
	// A failed dial alone ends no session: its cause may be local, such as a lack of file descriptors.
	// An impaired standby keeps its sessions too.
	qualified := slices.Concat(targets, r.prefer(candidates, nil), r.prefer(standbys, primary))
	for key, b := range r.backends {
		switch {
		case b.primary && r.superseded(b.server):
			r.leaveFormerLeader(b)
		case r.route == Read:
			r.setDraining(b, !slices.Contains(qualified, b))
		}
		if !b.listed {
			b.unlist()
		}
		if !b.listed && len(b.sessions) == 0 {
			delete(r.backends, key)
		}
	}

	if !slices.Equal(targets, r.targets) {
		r.targets = targets
		r.surgeUntil = time.Now().Add(surgeDuration)
		r.holdLogged = false
		close(r.changed)
		r.changed = make(chan struct{})
	}
}

func (r *router) backendOf(server Server) *backend {
	key := backendKey{server.Name, server.Address}
	if r.backends[key] == nil {
		r.backends[key] = &backend{server: server, sessions: make(map[*session]struct{}), encrypted: make(map[netip.Addr]int)}
	}
	return r.backends[key]
}

// list returns the backend of a server that the topology offers.
func (r *router) list(server Server, primary bool) *backend {
	b := r.backendOf(server)
	if b.primary && !primary {
		// The topologies between the two roles were skipped, and these sessions began on a former leader.
		r.resetSessions(b, formerLeader)
	}
	b.server = server
	b.listed = true
	b.primary = primary
	return b
}

// unlist abandons the attempts to connect to b, which would last until their timeout if its machine has failed.
func (b *backend) unlist() {
	for s := range b.sessions {
		if !s.established {
			s.cancel()
		}
	}
	b.endProbe()
}

// prefer returns the standbys of the proxy's site, or else all standbys, or else the primary.
func (r *router) prefer(standbys, primary []*backend) []*backend {
	local := slices.DeleteFunc(slices.Clone(standbys), func(b *backend) bool { return b.server.Site != r.config.Site })
	switch {
	case r.config.Site != "" && len(local) > 0:
		return local
	case len(standbys) > 0:
		return standbys
	}
	return primary
}

// preferUnimpaired returns the standbys that are not impaired, or else all of them.
func preferUnimpaired(standbys []*backend) []*backend {
	unimpaired := slices.DeleteFunc(slices.Clone(standbys), func(b *backend) bool { return b.server.Impaired })
	if len(unimpaired) > 0 {
		return unimpaired
	}
	return standbys
}

// superseded reports whether server, which has been the primary, is known to be a former leader. A leader that merely
// stops accepting writes is not: in a switchover its clients still receive the outcome of their last statements.
func (r *router) superseded(server Server) bool {
	if primary := r.topology.Primary; primary.Address != "" {
		return primary.Name != server.Name || primary.Address != server.Address
	}
	return r.topology.Term != "" && r.topology.Leader != server.Name
}

func (r *router) resetSessions(b *backend, reason string) {
	r.resetSessionsIf(b, reason, func(*session) bool { return true })
}

func (r *router) resetSessionsIf(b *backend, reason string, selected func(*session) bool) {
	count := 0
	for s := range b.sessions {
		if !selected(s) {
			continue
		}
		if s.established {
			count++
		}
		r.remove(s)
	}
	if count > 0 {
		r.stats.Reset += uint64(count)
		r.log.Info("reset client sessions", "member", b.server.Name, "sessions", count, "reason", reason)
	}
}

// A request describes a connection that needs a server.
type request struct {
	deadline time.Time  // the end of Config.Hold
	client   netip.Addr // valid if the connection may be an encrypted cancel request
	avoid    *backend   // the server that last turned the connection away
}

// connect dials a server, and holds the request while there is none. The caller must release the session.
func (r *router) connect(ctx context.Context, req request) (*session, *net.TCPConn, error) {
	admitNext, err := r.awaitAdmission(ctx, &req)
	if err != nil {
		return nil, nil, err
	}
	for {
		s, err := r.await(ctx, req)
		if err != nil {
			admitNext()
			return nil, nil, err
		}
		stop := context.AfterFunc(ctx, s.cancel)
		conn, err := dialTCP(s.ctx, s.server.Address)
		isUsable := err == nil && s.check.passes(s.ctx)
		stop()
		switch {
		case isUsable:
			s.callAfterLogin(admitNext)
			return s, conn, nil
		case err == nil:
			_ = conn.Close()
		default:
			r.markUnreachable(s, err)
		}
		r.release(s)
	}
}

// await returns a session as soon as there is a target.
func (r *router) await(ctx context.Context, req request) (*session, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for {
		switch {
		case r.ctx.Err() != nil:
			return nil, ErrClosed
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case !time.Now().Before(req.deadline):
			r.stats.Expired++
			return nil, ErrNoServer
		case len(r.targets) > 0:
			return r.attach(r.choose(req), req.client), nil
		}
		r.logHold()
		changed := r.changed
		r.stats.Held++
		r.mu.Unlock()
		select {
		case <-changed:
		case <-time.After(time.Until(req.deadline)):
		case <-ctx.Done():
		case <-r.ctx.Done():
		}
		r.mu.Lock()
		r.stats.Held--
	}
}

// choose returns the server for req. There must be a target.
func (r *router) choose(req request) *backend {
	// The server with the client's encrypted sessions comes first, even while it drains, since req may cancel a query.
	// An impaired or finishing server is the exception, because a lost cancel request does less harm than sessions that fail.
	var pinned *backend
	most := 0
	for _, b := range r.backends {
		isAvoided := b.finishing || b.server.Impaired && !slices.Contains(r.targets, b)
		usable := b.listed && !b.unreachable() && !isAvoided
		if count := b.encrypted[req.client]; usable && count > most {
			pinned = b
			most = count
		}
	}
	if pinned != nil && pinned != req.avoid {
		return pinned
	}

	r.turn++
	var best *backend
	for i := range uint(len(r.targets)) {
		b := r.targets[(r.turn+i)%uint(len(r.targets))]
		if b == req.avoid && len(r.targets) > 1 {
			continue
		}
		if best == nil || len(b.sessions) < len(best.sessions) {
			best = b
		}
	}
	return best
}

func (r *router) attach(b *backend, client netip.Addr) *session {
	ctx, cancel := context.WithCancel(r.ctx)
	s := &session{ctx: ctx, cancel: cancel, server: b.server, backend: b, client: client}
	if b.primary {
		s.check = r.topology.primaryCheck
	}
	b.sessions[s] = struct{}{}
	if client.IsValid() {
		b.encrypted[client]++
	}
	return s
}

// establish commits s to its server. It returns false if the attempt has been abandoned.
func (r *router) establish(s *session, encrypted bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.ctx.Err() != nil {
		return false
	}
	if !encrypted {
		s.unpin()
	}
	s.established = true
	r.stats.Connected++
	return true
}

// release ends s. It may be called more than once.
func (r *router) release(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.traffic.refused.Load() {
		r.resetSessionsIf(s.backend, r.whyExcluded(s.backend), func(other *session) bool { return other == s })
	}
	r.remove(s)
}

func (r *router) remove(s *session) {
	s.cancel()
	s.unpin()
	delete(s.backend.sessions, s)
}

func (s *session) unpin() {
	if !s.client.IsValid() {
		return
	}
	counts := s.backend.encrypted
	counts[s.client]--
	if counts[s.client] == 0 {
		delete(counts, s.client)
	}
	s.client = netip.Addr{}
}

// available reports whether there is a target, and returns a channel that is closed when that may have changed.
func (r *router) available() (bool, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.targets) > 0, r.changed
}

func (r *router) snapshot() Stats {
	r.mu.Lock()
	defer r.mu.Unlock()
	stats := r.stats
	for _, b := range r.targets {
		stats.Servers = append(stats.Servers, b.server)
	}
	for _, b := range r.backends {
		stats.Sessions += len(b.sessions)
	}
	return stats
}
