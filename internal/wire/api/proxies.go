package api

import (
	"cmp"
	"crypto/rand"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/ha/health"
)

// ProxyRegistry lists the proxies that have a topology stream from this member. It is safe for concurrent use, and its zero
// value is empty.
type ProxyRegistry struct {
	mu      sync.Mutex
	streams []*ProxyStream
}

// Preparation asks the proxies to prepare for a cutover while the primary still serves. Its zero value asks for nothing.
type Preparation struct {
	ID        int
	Candidate string // the member that will take over, or empty
}

// ProxyStream is the registration of one stream. A proxy may have several, through different addresses of the member.
type ProxyStream struct {
	registry    *ProxyRegistry
	proxy       health.Proxy
	checkedInAt time.Time
	// poolSecret is sent only on this stream, so that no other caller can acknowledge its pause. It is empty without a pool.
	poolSecret string
	pausedFor  string // the ID of the last announcement that the proxy has acknowledged
}

// Add registers a stream of p. The caller must remove it.
func (r *ProxyRegistry) Add(p health.Proxy, hasPool bool) *ProxyStream {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &ProxyStream{registry: r, proxy: p, checkedInAt: time.Now()}
	if hasPool {
		s.poolSecret = rand.Text() + "."
	}
	r.streams = append(r.streams, s)
	return s
}

// CheckIn records that a registered proxy is alive, and where it points. pausedFor is the ID of the announcement that it
// acknowledges, or empty.
func (r *ProxyRegistry) CheckIn(id, primary, pausedFor string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.streams {
		if s.proxy.ID == id {
			s.proxy.Primary = primary
			s.checkedInAt = time.Now()
		}
		if strings.HasPrefix(pausedFor, s.poolSecret) {
			s.pausedFor = pausedFor
		}
	}
}

// Unconfirmed returns the proxies that have a pool and have not yet acknowledged a Report.Cutover or Report.Preparation. It omits
// those that have not checked in for maxSilence.
func (r *ProxyRegistry) Unconfirmed(announcement int, maxSilence time.Duration) (proxies []health.Proxy) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.streams {
		if id := s.AnnouncementID(announcement); id != "" && id != s.pausedFor && time.Since(s.checkedInAt) < maxSilence {
			proxies = append(proxies, s.proxy)
		}
	}
	return UniqueProxies(proxies)
}

// AnnouncementID returns the text for a Report.Cutover or Report.Preparation on this stream. It is empty if s is nil or has no pool.
func (s *ProxyStream) AnnouncementID(announcement int) string {
	if s == nil || s.poolSecret == "" || announcement == 0 {
		return ""
	}
	return s.poolSecret + strconv.Itoa(announcement)
}

// List returns the proxies in the order of their names.
func (r *ProxyRegistry) List() (proxies []health.Proxy) {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.streams {
		proxies = append(proxies, s.proxy)
	}
	return UniqueProxies(proxies)
}

// UniqueProxies sorts proxies by name in place, and keeps only the first entry of each proxy.
func UniqueProxies(proxies []health.Proxy) []health.Proxy {
	slices.SortStableFunc(proxies, func(a, b health.Proxy) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return slices.CompactFunc(proxies, func(a, b health.Proxy) bool { return a.ID == b.ID })
}

// SilentFor returns the time since the proxy last checked in.
func (s *ProxyStream) SilentFor() time.Duration {
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	return time.Since(s.checkedInAt)
}

// Remove ends the registration.
func (s *ProxyStream) Remove() {
	r := s.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	r.streams = slices.DeleteFunc(r.streams, func(other *ProxyStream) bool { return other == s })
}
