package hostcache

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"time"
)

// attemptDelay is how long an address has to accept a connection before the next one is tried as well (RFC 8305).
const attemptDelay = 200 * time.Millisecond

// Dialer is like net.Dialer, but resolves host names with Lookup. Timeout applies to the lookup and to each address
// separately.
type Dialer net.Dialer

// DialContext connects to an address, like net.Dialer.DialContext.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil || network == "unix" || !IsName(host) {
		return (*net.Dialer)(d).DialContext(ctx, network, address)
	}
	lookupCtx, cancel := context.WithTimeout(ctx, cmp.Or(d.Timeout, queryTimeout))
	defer cancel()
	addresses, err := Lookup(lookupCtx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return d.dialAny(ctx, network, addresses, port)
}

// dialAny returns the first connection that any address accepts, or else the first error.
func (d *Dialer) dialAny(ctx context.Context, network string, addresses []netip.Addr, port string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results := make(chan result)
	returned := make(chan struct{})
	defer close(returned)
	attempt := func(a netip.Addr) {
		conn, err := (*net.Dialer)(d).DialContext(ctx, network, net.JoinHostPort(a.String(), port))
		select {
		case results <- result{conn, err}:
		case <-returned:
			if err == nil {
				_ = conn.Close()
			}
		}
	}
	var firstErr error
	for started, failed := 0, 0; failed < len(addresses); {
		var startNext <-chan time.Time
		if started < len(addresses) {
			go attempt(addresses[started])
			started++
			startNext = time.After(attemptDelay)
		}
		select {
		case <-startNext:
		case r := <-results:
			if r.err == nil {
				return r.conn, nil
			}
			firstErr = cmp.Or(firstErr, r.err)
			failed++
		}
	}
	return nil, firstErr
}

// LookupHost is like Lookup, but also accepts an IP address. It has the signature that pgx expects.
func LookupHost(ctx context.Context, host string) (texts []string, err error) {
	if !IsName(host) {
		return []string{host}, nil
	}
	addresses, err := Lookup(ctx, host)
	for _, a := range addresses {
		texts = append(texts, a.String())
	}
	return texts, err
}

// DialTCP is like DialContext for TCP. It has the signature that gRPC expects.
func (d *Dialer) DialTCP(ctx context.Context, address string) (net.Conn, error) {
	return d.DialContext(ctx, "tcp", address)
}

// DialTLS is like DialTCP, and completes a TLS handshake. Unless config names a server, the certificate must be valid for the
// host in address.
func (d *Dialer) DialTLS(ctx context.Context, address string, config *tls.Config) (net.Conn, error) {
	conn, err := d.DialTCP(ctx, address)
	if err != nil {
		return nil, err
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = net.SplitHostPort(address)
	}
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secured, nil
}
