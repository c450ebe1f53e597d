package proxy

import (
	"fmt"
	"math"
	"sync/atomic"
	"time"
)

// drainDelay is how long read sessions stay undisturbed on a server that no longer qualifies. It lets them outlast a
// failover or a burst of WAL.
const drainDelay = 10 * time.Second

// serverBufferSize is the size of PostgreSQL's output buffer. A backend sends rows before the end of a query only when
// they have filled it.
const serverBufferSize = 8192

// traffic tracks the bytes of a session, which may be encrypted, to tell whether a query may be running.
type traffic struct {
	requested atomic.Bool  // the client has sent something since the session was established
	response  atomic.Int64 // the bytes from the server since the client last sent any
	finishing atomic.Bool  // the session may finish its query, but must not begin another
	refused   atomic.Bool  // it has tried to
	responses atomic.Int32 // how often the server has begun to respond
	loggedIn  func()       // if not nil, is called when responses reaches loginResponses
}

// record counts n bytes. It returns false if they must not be forwarded, and the session must be reset instead.
func (t *traffic) record(fromClient bool, n int) bool {
	if !fromClient {
		if t.response.Add(int64(n)) == int64(n) {
			t.countResponse()
		}
		return true
	}
	t.requested.Store(true)
	t.response.Store(0)
	if t.finishing.Load() {
		t.refused.Store(true)
	}
	return !t.refused.Load()
}

// mayBeRunning reports whether the client awaits a response, or has received one that may be incomplete.
func (t *traffic) mayBeRunning() bool {
	n := t.response.Load()
	return t.requested.Load() && (n == 0 || n >= serverBufferSize)
}

// setDraining starts or stops the timers that reset the sessions of b.
func (r *router) setDraining(b *backend, draining bool) {
	switch {
	case !draining && b.drain != nil:
		b.drain.Stop()
		b.drain = nil
		b.setFinishing(false)
	case draining && b.drain == nil:
		r.continueDrainAfter(b, drainDelay, func() { r.resetIdleSessions(b) })
	}
}

// continueDrainAfter calls step with the mutex held, unless b qualifies again first.
func (r *router) continueDrainAfter(b *backend, delay time.Duration, step func()) {
	var timer *time.Timer
	timer = time.AfterFunc(delay, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if b.drain == timer {
			step()
		}
	})
	b.drain = timer
}

// resetIdleSessions resets the sessions of b that run no query. The others are reset by their client's next request, or
// after Config.ReadDrainTimeout. A server that is not listed has probably stopped, so no query there is awaited.
func (r *router) resetIdleSessions(b *backend) {
	reason := r.whyExcluded(b)
	b.setFinishing(true)
	r.resetSessionsIf(b, reason, func(s *session) bool { return !b.listed || !s.traffic.mayBeRunning() })
	if len(b.sessions) == 0 {
		return
	}
	r.log.Info("letting running queries finish; their sessions are reset at the next request", "member", b.server.Name,
		"sessions", len(b.sessions), "timeout", r.config.ReadDrainTimeout, "reason", reason)
	r.continueDrainAfter(b, r.config.ReadDrainTimeout, func() {
		r.resetSessions(b, "the read drain timeout has expired, and "+r.whyExcluded(b))
	})
}

func (b *backend) setFinishing(finishing bool) {
	b.finishing = finishing
	for s := range b.sessions {
		s.traffic.finishing.Store(finishing)
	}
}

// whyExcluded describes, for the log, why b gets no new connections.
func (r *router) whyExcluded(b *backend) string {
	switch {
	case r.route == Primary:
		return formerLeader
	case !b.listed:
		return "the cluster does not offer it for reads"
	case b.server.Lag == math.MaxInt64:
		return "it can reach neither the primary nor the DCS"
	case b.server.Lag > r.config.MaxLag:
		return fmt.Sprintf("its replay lag of %d bytes exceeds the limit of %d", b.server.Lag, r.config.MaxLag)
	case b.unreachable():
		return "it is unreachable"
	case b.primary:
		return "it is the primary, and a standby qualifies"
	}
	return "another standby is preferred"
}

// logHold logs why read connections are held or refused, once until the targets change.
func (r *router) logHold() {
	if r.route != Read || r.holdLogged || len(r.targets) > 0 {
		return
	}
	r.holdLogged = true
	if len(r.backends) == 0 {
		r.log.Warn("no server qualifies for new connections", "reason", "the cluster offers no server for reads")
	}
	for _, b := range r.backends {
		r.log.Warn("no server qualifies for new connections", "member", b.server.Name, "reason", r.whyExcluded(b))
	}
}
