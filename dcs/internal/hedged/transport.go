package hedged

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/sys/hostcache"
)

// dialTimeout limits a connection attempt, which may outlive the call that started it.
const dialTimeout = 10 * time.Second

// Transport is an http.Transport that keeps no connection open once it is closed.
type Transport struct {
	*http.Transport
	closed atomic.Bool
}

// NewTransport returns an HTTP/1.1 transport, so that canceling a call closes its connection without affecting other
// calls. certificates is called for each new connection, because the files may have been replaced.
func NewTransport(certificates func() (*tls.Config, error)) *Transport {
	// TCP keepalives detect a dead peer after about 10 s. Until then, each call relies on its deadline.
	dialer := &hostcache.Dialer{Timeout: dialTimeout,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: time.Second, Count: 5}}
	return &Transport{Transport: &http.Transport{
		DialContext: dialer.DialContext, IdleConnTimeout: 90 * time.Second,
		DialTLSContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			t, err := certificates()
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			return dialer.DialTLS(ctx, address, t)
		},
	}}
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(req)
	if t.closed.Load() {
		// The Transport is closed, but each request makes net/http keep idle connections again, including one that is
		// still being dialed. Close them once more.
		t.CloseIdleConnections()
	}
	return resp, err
}

// Close closes idle connections. The others close when their calls finish.
func (t *Transport) Close() {
	t.closed.Store(true)
	t.CloseIdleConnections()
}
