package hedged

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// EndpointOrder holds the endpoints of a DCS in order of preference. Its methods fit the fields of Caller and Watches.
type EndpointOrder[E comparable] struct {
	mu               sync.Mutex
	list             []E
	preferredChanged chan struct{} // closed when the preferred endpoint changes
}

// NewEndpointOrder returns an EndpointOrder that starts with the given list.
func NewEndpointOrder[E comparable](list []E) *EndpointOrder[E] {
	return &EndpointOrder[E]{list: list, preferredChanged: make(chan struct{})}
}

// All returns the endpoints, the preferred one first.
func (o *EndpointOrder[E]) All() []E {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.list)
}

// Preferred returns the preferred endpoint and a channel that is closed when another becomes preferred.
func (o *EndpointOrder[E]) Preferred() (E, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.list[0], o.preferredChanged
}

// Deprioritize moves e to the end of the list.
func (o *EndpointOrder[E]) Deprioritize(e E, _ error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	i := slices.Index(o.list, e)
	o.list = append(slices.Delete(o.list, i, i+1), e)
	if i == 0 && len(o.list) > 1 {
		close(o.preferredChanged)
		o.preferredChanged = make(chan struct{})
	}
}

// dialTimeout limits a connection attempt, which may outlive the call that started it.
const dialTimeout = 10 * time.Second

// NewTransport returns an HTTP/1.1 transport, so that canceling a call closes its connection without affecting other
// calls. certificates is called for each new connection, because the files may have been replaced.
func NewTransport(certificates func() (*tls.Config, error)) *http.Transport {
	// TCP keepalives detect a dead peer after about 10 s. Until then, each call relies on its deadline.
	dialer := &net.Dialer{Timeout: dialTimeout,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: time.Second, Count: 5}}
	return &http.Transport{
		DialContext: dialer.DialContext, IdleConnTimeout: 90 * time.Second,
		DialTLSContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			t, err := certificates()
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			return (&tls.Dialer{NetDialer: dialer, Config: t}).DialContext(ctx, network, address)
		},
	}
}
