package etcd

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/sys/hostcache"
)

// pool holds the endpoints in order of preference.
type pool struct {
	config Config
	tokens *tokenCache

	mu        sync.Mutex
	endpoints []*endpoint
	closed    bool

	clusterID       uint64               // the expected cluster ID; 0 before the first response
	wrongClusterIDs map[*endpoint]uint64 // endpoints that last reported another cluster ID

	revision       int64             // the highest revision seen
	staleResponses map[*endpoint]int // consecutive stale responses per endpoint
}

// endpoint is a client URL and its connection.
type endpoint struct {
	pool       *pool
	url        string
	fromConfig bool // configured, as opposed to discovered

	// Guarded by pool.mu.
	client        *clientv3.Client // nil when there is no connection
	verifiedConn  *grpc.ClientConn // the connection whose cluster ID was verified
	hasResponded  bool             // it has responded since it was last moved to the end of the list
	idleKeepAlive *keepAliveStream // an idle stream, or nil
	deprioritized chan struct{}    // closed and replaced when the endpoint is moved to the end of the list
}

// String implements fmt.Stringer.
func (e *endpoint) String() string { return e.url }

func newPool(c Config) *pool {
	p := &pool{config: c, tokens: newTokenCache(c.Username, c.Password), wrongClusterIDs: make(map[*endpoint]uint64),
		staleResponses: make(map[*endpoint]int)}
	for _, url := range c.Endpoints {
		p.endpoints = append(p.endpoints, &endpoint{pool: p, url: url, fromConfig: true, deprioritized: make(chan struct{})})
	}
	return p
}

// list returns the endpoints in order of preference.
func (p *pool) list() []*endpoint {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.endpoints)
}

// preferred returns the first endpoint of the list, and a channel that is closed when that endpoint is deprioritized.
func (p *pool) preferred() (*endpoint, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.endpoints[0], p.endpoints[0].deprioritized
}

// deprioritize moves an endpoint that failed or timed out to the end of the list.
func (p *pool) deprioritize(e *endpoint, why error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.endpoints, e)
	if i < 0 || len(p.endpoints) == 1 || p.closed {
		return
	}
	p.endpoints = append(slices.Delete(p.endpoints, i, i+1), e)
	close(e.deprioritized)
	e.deprioritized = make(chan struct{})
	if i == 0 && e.hasResponded {
		p.config.Logger.Warn("etcd: switching to another endpoint", slog.String("endpoint", e.url),
			slog.String("next", p.endpoints[0].url), slog.Any("error", why))
	}
	e.hasResponded = false
}

// setDiscoveredEndpoints replaces the discovered endpoints. Configured ones stay, because advertised URLs, such as
// etcd's default http://localhost:2379, may be unusable from this host.
func (p *pool) setDiscoveredEndpoints(urls []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	p.endpoints = slices.DeleteFunc(p.endpoints, func(e *endpoint) bool {
		drop := !e.fromConfig && !slices.Contains(urls, e.url)
		if drop {
			delete(p.wrongClusterIDs, e)
			delete(p.staleResponses, e)
		}
		if drop && e.client != nil {
			closeConnectionsAfterDelay(p.config.Timeout, e.client)
			e.client = nil
		}
		return drop
	})
	for _, url := range urls {
		if !slices.ContainsFunc(p.endpoints, func(e *endpoint) bool { return e.url == url }) {
			p.endpoints = append(p.endpoints, &endpoint{pool: p, url: url, deprioritized: make(chan struct{})})
		}
	}
}

// close closes all connections permanently.
func (p *pool) close() {
	p.mu.Lock()
	p.closed = true
	var all []*clientv3.Client
	for _, e := range p.endpoints {
		if e.client != nil {
			all = append(all, e.client)
			e.client = nil
		}
	}
	p.mu.Unlock()
	for _, cl := range all {
		_ = cl.Close() // it only reports the canceled context
	}
}

// connect returns the endpoint's client; gRPC connects on first use. fresh reports whether the client was just created.
func (e *endpoint) connect() (cl *clientv3.Client, fresh bool, err error) {
	e.pool.mu.Lock()
	defer e.pool.mu.Unlock()
	switch {
	case e.pool.closed:
		return nil, false, dcs.ErrClosed
	case e.client != nil:
		return e.client, false, nil
	}
	if cl, err = e.newClient(); err != nil {
		return nil, true, err
	}
	e.client = cl
	if !slices.Contains(e.pool.endpoints, e) { // the endpoint was removed while the call was in flight
		e.client = nil
		closeConnectionsAfterDelay(e.pool.config.Timeout, cl)
	}
	return cl, true, nil
}

// discardClient discards a client that failed to connect. The next connect then retries immediately, with the current
// certificates, instead of waiting for gRPC's backoff.
func (e *endpoint) discardClient(cl *clientv3.Client) {
	e.pool.mu.Lock()
	same := cl != nil && e.client == cl
	if same {
		e.client = nil
	}
	e.pool.mu.Unlock()
	if same {
		_ = cl.Close() // it only reports the canceled context
	}
}

// flowControlWindow is the size of the HTTP/2 receive windows in bytes. It exceeds the size of a cluster's keys.
const flowControlWindow = 1 << 20

// newClient creates a client for the endpoint without connecting.
//
// PermitWithoutStream stays off: etcd treats pings on an idle connection as abuse and closes it after the third.
// Requests detect a dead connection through their own deadlines.
func (e *endpoint) newClient() (*clientv3.Client, error) {
	tlsConf, err := e.pool.config.tlsConfig()
	if err != nil {
		return nil, err
	}
	conf := clientv3.Config{
		Endpoints:            []string{e.url},
		TLS:                  tlsConf,          // not used when the URL is http
		DialKeepAliveTime:    10 * time.Second, // gRPC's minimum
		DialKeepAliveTimeout: 3 * time.Second,  // also sets TCP_USER_TIMEOUT for unacknowledged data
		MaxUnaryRetries:      1,                // package hedged decides about retries
		Logger:               zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithNoProxy(), // ignore HTTPS_PROXY
			grpc.WithContextDialer(new(hostcache.Dialer).DialTCP),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff: backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2,
					MaxDelay: time.Second},
				MinConnectTimeout: 5 * time.Second,
			}),
			// With a dynamic window, gRPC follows every response with a ping to estimate the bandwidth.
			grpc.WithStaticStreamWindowSize(flowControlWindow),
			grpc.WithStaticConnWindowSize(flowControlWindow),
			grpc.WithChainUnaryInterceptor(e.interceptUnary),
			grpc.WithChainStreamInterceptor(interceptStream),
			grpc.WithStatsHandler(requestSentStatsHandler{}),
		},
	}
	if e.pool.tokens.hasUser() {
		conf.DialOptions = append(conf.DialOptions, grpc.WithPerRPCCredentials(e.pool.tokens))
	}
	return clientv3.New(conf)
}
