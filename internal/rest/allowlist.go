package rest

import (
	"context"
	"log/slog"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/pgregent/pgregent/internal/sys/hostcache"
)

// resolveAllowlist converts an allowlist to networks. Entries that are neither networks nor addresses are resolved as
// host names.
func resolveAllowlist(ctx context.Context, entries []string, log *slog.Logger) []netip.Prefix {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var out []netip.Prefix
	for _, e := range entries {
		if p, err := netip.ParsePrefix(e); err == nil {
			out = append(out, p.Masked())
			continue
		}
		found, err := resolveHost(ctx, e)
		if err != nil {
			log.Error("failed to resolve restapi.allowlist entry; it matches no client", "entry", e, "error", err)
		}
		out = append(out, found...)
	}
	return out
}

// resolveHost returns the addresses of host as single-address prefixes.
func resolveHost(ctx context.Context, host string) ([]netip.Prefix, error) {
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Prefix{singleAddrPrefix(a)}, nil
	}
	addrs, err := hostcache.Lookup(ctx, host)
	var out []netip.Prefix
	for _, a := range addrs {
		out = append(out, singleAddrPrefix(a))
	}
	return out, err
}

func singleAddrPrefix(a netip.Addr) netip.Prefix {
	a = a.Unmap().WithZone("")
	return netip.PrefixFrom(a, a.BitLen())
}

// clientAddr parses a request's RemoteAddr.
func clientAddr(remote string) (netip.Addr, bool) {
	ap, err := netip.ParseAddrPort(remote)
	return ap.Addr().Unmap().WithZone(""), err == nil
}

func networksContain(networks []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(a) })
}

func (s *settings) inAllowlist(remote string) bool {
	a, ok := clientAddr(remote)
	return ok && networksContain(s.allowedNetworks, a)
}

// memberHostCache caches the addresses of the members' REST APIs. Host names are resolved on demand.
type memberHostCache struct {
	mu     sync.Mutex
	byHost map[string]memberHost
}

type memberHost struct {
	networks  []netip.Prefix
	expiresAt time.Time
}

// memberHostTTL is how long the result of a lookup, including a failure, is cached.
const memberHostTTL = time.Minute

func (m *memberHostCache) isMemberAddr(ctx context.Context, remote string, r *Report) bool {
	a, ok := clientAddr(remote)
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for _, member := range r.Cluster.KnownMembers(true) {
		u, err := url.Parse(member.APIURL)
		if err != nil || u.Hostname() == "" {
			continue
		}
		if networksContain(m.lookup(ctx, u.Hostname()), a) {
			return true
		}
	}
	return false
}

func (m *memberHostCache) lookup(ctx context.Context, host string) []netip.Prefix {
	m.mu.Lock()
	h, ok := m.byHost[host]
	m.mu.Unlock()
	if ok && time.Now().Before(h.expiresAt) {
		return h.networks
	}
	found, _ := resolveHost(ctx, host) // It fails only for a name that has never been resolved.
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.byHost == nil || len(m.byHost) > 1000 {
		m.byHost = map[string]memberHost{}
	}
	m.byHost[host] = memberHost{found, time.Now().Add(memberHostTTL)}
	return found
}
