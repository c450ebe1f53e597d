package api

import (
	"cmp"
	"crypto/rand"
	"fmt"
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

	unmoved []string // a sentence for each proxy whose sessions the last cutover has closed
	stopAt  time.Time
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
	unmoved    int    // the sessions that its current pause has not moved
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
func (r *ProxyRegistry) CheckIn(id, primary, pausedFor string, unmoved int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.streams {
		if s.proxy.ID == id {
			s.proxy.Primary = primary
			s.checkedInAt = time.Now()
			s.unmoved = unmoved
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

// RecordStop records that the primary is about to stop, which closes the sessions that the proxies have not moved.
func (r *ProxyRegistry) RecordStop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unmoved, r.stopAt = nil, time.Now()
	for _, s := range r.streams {
		if s.unmoved > 0 {
			r.unmoved = append(r.unmoved, fmt.Sprintf("proxy %s (%s) had not moved %d of its sessions when the primary stopped; "+
				"its log says which were closed, and why", s.proxy.Name, s.proxy.Address, s.unmoved))
		}
	}
}

// UnmovedSince returns a warning for each proxy whose sessions a stop of the primary has closed since t.
func (r *ProxyRegistry) UnmovedSince(t time.Time) []string {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopAt.Before(t) {
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(r.unmoved)))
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
