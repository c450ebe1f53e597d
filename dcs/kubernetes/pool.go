package kubernetes

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// pool holds a Store's API servers, in order of preference, and their connections.
type pool struct {
	*hedged.Order[*endpoint]
	client  *http.Client
	streams *http.Client // for watches, which share a connection that is checked with pings
}

// HTTP/2 pings on an idle stream connection.
const (
	pingInterval = 12 * time.Second
	pingTimeout  = 5 * time.Second
)

// endpoint is an API server.
type endpoint struct {
	url  string
	busy atomic.Pointer[busy] // the last throttling response; nil if there was none
	// checked means that streams use HTTP/2 and its pings. A proxy may support only HTTP/1.1.
	checked atomic.Bool
}

// String implements fmt.Stringer.
func (e *endpoint) String() string { return e.url }

// busy is a throttling response (429 Too Many Requests).
type busy struct {
	since      time.Time
	retryAfter time.Duration
}

// Error implements error.
func (b *busy) Error() string {
	return fmt.Sprintf("the API server is overloaded; retry after %v", b.retryAfter)
}

// maxThrottleWait caps Retry-After for calls. Servers ask for up to 32 s, which would cost a leader its lease.
const maxThrottleWait = 2 * time.Second

// throttled returns an error while calls must not be sent to the server.
func (e *endpoint) throttled() error {
	if b := e.busy.Load(); b != nil && time.Since(b.since) < min(b.retryAfter, maxThrottleWait) {
		return b
	}
	return nil
}

// leave moves a server to the end of the list, unless it is only throttling: it still responds, so the streams stay.
func (p *pool) leave(e *endpoint, why error) {
	if b := (*busy)(nil); !errors.As(why, &b) {
		p.Deprioritize(e, why)
	}
}

// waitIfThrottled waits for the full Retry-After. Only streams can afford that.
func (e *endpoint) waitIfThrottled(ctx context.Context) {
	if b := e.busy.Load(); b != nil && time.Since(b.since) < b.retryAfter {
		hedged.Sleep(ctx, b.retryAfter-time.Since(b.since))
	}
}

// newPool creates the clients without connecting.
func newPool(c Config) *pool {
	var list []*endpoint
	for _, url := range c.Addresses {
		list = append(list, &endpoint{url: url})
	}
	// A redirect could send a write to another server, possibly a second time.
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	calls := hedged.Transport(c.tlsConfig)
	calls.Proxy, calls.MaxIdleConnsPerHost = http.ProxyFromEnvironment, 16
	calls.IdleConnTimeout = idleConnTimeout
	streams := hedged.Transport(func() (*tls.Config, error) {
		t, err := c.tlsConfig()
		if err == nil {
			t.NextProtos = []string{"h2", "http/1.1"}
		}
		return t, err
	})
	streams.Proxy, streams.ForceAttemptHTTP2, streams.IdleConnTimeout = http.ProxyFromEnvironment, true, time.Second
	streams.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingInterval, PingTimeout: pingTimeout}
	return &pool{Order: hedged.NewOrder(list), client: &http.Client{Transport: calls, CheckRedirect: noRedirect},
		streams: &http.Client{Transport: streams, CheckRedirect: noRedirect}}
}

// idleConnTimeout is long because a new connection costs as much as several renewals.
const idleConnTimeout = 10 * time.Minute

// idle closes idle connections. The others close when their calls finish.
func (p *pool) idle() {
	p.client.CloseIdleConnections()
	p.streams.CloseIdleConnections()
}
