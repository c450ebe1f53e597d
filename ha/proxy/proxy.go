package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/wire/topology"
)

var (
	// ErrNoServer is returned by a dial that found no server within [Config.Hold].
	ErrNoServer = errors.New("no server is available")
	// ErrClosed is returned by the methods of a Proxy after Close.
	ErrClosed = errors.New("the proxy is closed")
	// ErrRedial is returned by [Config.Admit] to discard the connection to the server and be asked again about a new one.
	ErrRedial = errors.New("the connection to the server must be repeated")
)

// Route selects the servers that a connection may reach.
type Route int

// The routes.
const (
	Primary Route = iota // the server that accepts writes
	Read                 // the standbys
)

// String returns "primary" or "read".
func (r Route) String() string {
	if r == Read {
		return "read"
	}
	return "primary"
}

// Config configures a [Proxy]. Only Source is required.
type Config struct {
	// Source provides the topology.
	Source Source
	// Hold is how long a new connection waits for a server. Zero means 30 s.
	Hold time.Duration
	// MaxConnections limits the clients of all addresses that the proxy listens on, including those that are held. Further
	// connections are reset. Zero means no limit.
	MaxConnections int

	// MaxLag is the highest replay lag, in bytes, of a standby that serves reads. Zero means 16 MiB.
	MaxLag int64
	// ReadDrainTimeout is how long a running query may continue on a server whose idle read sessions have been reset
	// because it no longer qualifies. Zero means 5 minutes.
	ReadDrainTimeout time.Duration
	// Site is the site whose standbys serve reads, as long as one of them qualifies. Empty means no preference.
	Site string
	// ReadFallback sends reads to the primary while no standby qualifies.
	ReadFallback bool
	// SpreadSessions balances the encrypted connections of each client address over the standbys. An encrypted cancel
	// request may then reach the wrong standby, which ignores it. pgx and libpq 17 or later encrypt cancel requests.
	SpreadSessions bool

	// Admit, if not nil, decides whether the client at the address client may reach server, which will see the
	// connection come from the address source. If it returns an error, the server receives nothing. Unless that is
	// [ErrRedial], the client is refused; the error is neither logged nor sent to the client. Admit is called concurrently,
	// and not for cancel requests in plain text or for the connections of DialContext and DialReadContext.
	Admit func(client, source netip.Addr, server Server) error

	// TakeOver, if not nil, is offered each client of the route Primary that comes from a loopback address and does not ask for
	// encryption, with its StartupMessage or CancelRequest. It is called before any server has seen the client, and again with
	// isRefused set if pg_hba.conf rejects it. If it returns true, it has taken over the connection. It must not block.
	TakeOver func(client *net.TCPConn, packet []byte, isRefused bool) bool

	// Log receives changes of the routes and failures. Nil means slog.Default().
	Log *slog.Logger
}

// Stats describes one route of a Proxy.
type Stats struct {
	Servers  []Server // where new connections go; empty while they are held
	Sessions int      // the connections that are attached to a server
	Held     int      // the connections that wait for a server

	// The following are totals since New.
	Connected      uint64 // connections that reached a server
	Reset          uint64 // sessions that were reset because the topology changed
	Expired        uint64 // connections that found no server within Config.Hold
	Refused        uint64 // connections that Config.Admit refused
	CancelRequests uint64 // cancel requests in plain text
}

// Proxy routes connections to the servers of a cluster. Its methods may be called concurrently.
type Proxy struct {
	config  Config
	routers [2]*router // indexed by Route
	relay   func() (relay, error)
	clients atomic.Int64 // the accepted connections that are open

	ctx   context.Context // canceled by Close
	stop  context.CancelFunc
	mu    sync.Mutex // orders Listen and Close
	tasks sync.WaitGroup
}

// New returns a Proxy that follows config.Source until Close is called.
func New(config Config) (*Proxy, error) {
	switch {
	case config.Source == nil:
		return nil, errors.New("proxy: Config.Source is required")
	case config.Hold < 0:
		return nil, fmt.Errorf("proxy: Config.Hold is %v; it must not be negative", config.Hold)
	case config.MaxConnections < 0:
		return nil, fmt.Errorf("proxy: Config.MaxConnections is %d; it must not be negative", config.MaxConnections)
	case config.MaxLag < 0:
		return nil, fmt.Errorf("proxy: Config.MaxLag is %d; it must not be negative", config.MaxLag)
	case config.ReadDrainTimeout < 0:
		return nil, fmt.Errorf("proxy: Config.ReadDrainTimeout is %v; it must not be negative", config.ReadDrainTimeout)
	}
	config.Hold = cmp.Or(config.Hold, topology.DefaultHold)
	config.MaxLag = cmp.Or(config.MaxLag, topology.DefaultMaxLag)
	config.ReadDrainTimeout = cmp.Or(config.ReadDrainTimeout, topology.DefaultReadDrainTimeout)
	config.Log = cmp.Or(config.Log, slog.Default())

	ctx, stop := context.WithCancel(context.Background())
	p := &Proxy{config: config, ctx: ctx, stop: stop}
	// A program that only dials needs no relay.
	p.relay = sync.OnceValues(func() (relay, error) { return newRelay(ctx, &p.tasks) })
	topology, outdated := config.Source.Topology()
	for _, route := range []Route{Primary, Read} {
		p.routers[route] = newRouter(ctx, route, config)
		p.routers[route].setTopology(topology)
	}
	p.tasks.Go(func() { p.follow(outdated) })
	return p, nil
}

// follow passes each new topology to the routers.
func (p *Proxy) follow(outdated <-chan struct{}) {
	for {
		select {
		case <-p.ctx.Done():
			return
		case <-outdated:
		}
		var topology Topology
		topology, outdated = p.config.Source.Topology()
		for _, r := range p.routers {
			r.setTopology(topology)
		}
	}
}

// Stats returns the state and the counters of route.
func (p *Proxy) Stats(route Route) Stats {
	return p.routers[route].snapshot()
}

// Close stops listening and resets all connections, including those that were dialed. It always returns nil.
func (p *Proxy) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stop()
	p.tasks.Wait()
	return nil
}
