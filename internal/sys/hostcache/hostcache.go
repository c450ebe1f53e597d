// Package hostcache resolves host names, and falls back to the last addresses of a name while DNS fails or hangs.
//
// It does not save queries: DNS is asked for every connection, and a prompt answer always wins. A response that the name does
// not exist counts as a failure, because that is also what a server that has lost its zone sends. Callers keep using the
// name for everything but the address, so TLS still verifies the server by name.
//
// Like the resolver of package net, the cache belongs to the process. All functions are safe for concurrent use.
package hostcache

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// answerTimeout is how long a caller waits for DNS if it can do without. The query continues, so that a slow answer
	// serves the next caller.
	answerTimeout = 200 * time.Millisecond
	// queryTimeout limits a query. It allows the resolver to try several servers.
	queryTimeout = 30 * time.Second
)

// process is the cache of this process. It keeps the original net.DefaultResolver, which pgregent-etcd replaces by one that
// asks the cache.
var process = newCache(net.DefaultResolver.LookupNetIP)

type lookupFunc func(ctx context.Context, network, host string) ([]netip.Addr, error)

type cache struct {
	lookupDNS lookupFunc

	mu      sync.Mutex
	entries map[string]*entry // by canonicalName
}

type entry struct {
	addresses []netip.Addr // the last answer; it is replaced, never modified
	err       error        // the result of the last query
	wasSlow   bool         // the last query took longer than answerTimeout

	queriedAt time.Time     // when the last or the pending query started
	pending   chan struct{} // closed when the pending query ends; nil if there is none
}

func newCache(lookupDNS lookupFunc) *cache {
	return &cache{lookupDNS: lookupDNS, entries: map[string]*entry{}}
}

func canonicalName(host string) string { return strings.ToLower(strings.TrimSuffix(host, ".")) }

// IsName reports whether host needs to be resolved. An IP address and the directory of a Unix socket do not.
func IsName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil && host != "" && !strings.ContainsAny(host, "/@")
}

// Lookup returns the addresses of a host name. If the name has been resolved before, Lookup does not fail, and waits at most
// 200 ms for DNS. Otherwise the error is a *net.DNSError. The caller must not modify the result.
func Lookup(ctx context.Context, name string) ([]netip.Addr, error) { return process.lookup(ctx, name) }

// LookupPromptly is like Lookup, but waits at most 200 ms for any name. It returns nil if no address is known by then.
func LookupPromptly(name string) []netip.Addr {
	ctx, cancel := context.WithTimeout(context.Background(), answerTimeout)
	defer cancel()
	addresses, _ := Lookup(ctx, name)
	return addresses
}

// Peek returns the last addresses of a host name, or nil, without waiting. It queries DNS in the background if the last query
// is older than maxAge.
func Peek(name string, maxAge time.Duration) []netip.Addr {
	return process.refresh(name, maxAge).addresses
}

func (c *cache) lookup(ctx context.Context, name string) ([]netip.Addr, error) {
	before := c.refresh(name, 0)
	var fallBack <-chan time.Time
	if before.addresses != nil {
		if before.wasSlow { // An outage must not delay every connection.
			return before.addresses, nil
		}
		fallBack = time.After(time.Until(before.queriedAt.Add(answerTimeout)))
	}
	var err error
	select {
	case <-before.pending:
	case <-fallBack:
	case <-ctx.Done():
		err = &net.DNSError{Err: "no response from DNS", UnwrapErr: ctx.Err(), Name: name, IsTimeout: true}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[canonicalName(name)]
	switch {
	case e.addresses != nil:
		return e.addresses, nil
	case err != nil:
		return nil, err
	}
	return nil, e.err
}

// refresh starts a query unless one is pending or has started within maxAge. It returns a copy of the name's entry.
func (c *cache) refresh(name string, maxAge time.Duration) entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entryLocked(name)
	if e.pending == nil && time.Since(e.queriedAt) >= maxAge {
		e.queriedAt = time.Now()
		e.pending = make(chan struct{})
		go c.query(name, e)
	}
	return *e
}

func (c *cache) entryLocked(name string) *entry {
	key := canonicalName(name)
	if c.entries[key] == nil {
		c.entries[key] = &entry{}
	}
	return c.entries[key]
}

func (c *cache) query(name string, e *entry) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	addresses, err := c.lookupDNS(ctx, "ip", name)
	for i, a := range addresses {
		addresses[i] = a.Unmap()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// A server that rotates its answers must not cause a change of primary_conninfo, which would restart the WAL receiver.
	if err == nil && !haveSameElements(addresses, e.addresses) {
		e.addresses = addresses
	}
	e.err = err
	e.wasSlow = time.Since(e.queriedAt) > answerTimeout
	close(e.pending)
	e.pending = nil
}

func haveSameElements(a, b []netip.Addr) bool {
	return slices.Equal(slices.SortedFunc(slices.Values(a), netip.Addr.Compare), slices.SortedFunc(slices.Values(b), netip.Addr.Compare))
}
