package proxy

import (
	"context"
	"sync"
	"time"
)

// After a change of the primary, all clients log in at once. A server that starts thousands of backends together finishes none of
// them for a long time, and starves the sessions that it has. The router therefore admits the next login when one has finished.
const (
	concurrentLogins = 8
	// surgeDuration is how long after a change of the targets a new connection waits for its turn.
	surgeDuration = 10 * time.Second
	// loginResponses is the number of round trips of a login with TLS 1.3 and SCRAM. The proxy cannot see the end of a login
	// in any other way.
	loginResponses = 5
	// maxLoginTurn ends the turn of a login that has fewer round trips, a slow network or a stalled client.
	maxLoginTurn = 100 * time.Millisecond
	// headStart is how much earlier the sessions that wait for a former leader are reset than its idle ones.
	headStart = 500 * time.Millisecond
)

const formerLeader = "it is no longer the leader"

// leaveFormerLeader resets the sessions of b. The clients that wait for a response learn of it first, so that their logins do not queue
// behind those of thousands of idle clients. No request reaches b meanwhile: it resets its session instead.
func (r *router) leaveFormerLeader(b *backend) {
	if r.route == Read || len(b.sessions) <= concurrentLogins {
		r.resetSessions(b, formerLeader)
		return
	}
	r.resetSessionsIf(b, formerLeader, func(s *session) bool {
		s.traffic.finishing.Store(true)
		return !s.established || s.traffic.mayBeRunning()
	})
	time.AfterFunc(headStart, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.resetSessionsIf(b, formerLeader, func(s *session) bool { return s.traffic.finishing.Load() })
	})
}

// awaitAdmission waits for the turn of req, and returns the function that ends the turn. That may be called more than once.
//
// The wait is bounded. The requests ahead either wait for a server, until deadlines that precede this one's, or have turns of at most
// maxLoginTurn each after their dial.
func (r *router) awaitAdmission(ctx context.Context, req *request) (admitNext func(), err error) {
	r.mu.Lock()
	if len(r.targets) > 0 && time.Now().After(r.surgeUntil) {
		r.mu.Unlock()
		return func() {}, nil
	}
	r.stats.Held++
	isTimely := time.Now().Before(req.deadline)
	r.mu.Unlock()
	select {
	case r.logins <- struct{}{}:
		admitNext = sync.OnceFunc(func() { <-r.logins })
	case <-ctx.Done():
		err = ctx.Err()
	case <-r.ctx.Done():
		err = ErrClosed
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stats.Held--
	if isTimely && len(r.targets) > 0 && time.Now().After(req.deadline) {
		req.deadline = time.Now().Add(dialTimeout) // The request has waited for other logins, not for a server.
	}
	return admitNext, err
}

// callAfterLogin calls f, possibly more than once, when the session's login has probably finished.
func (s *session) callAfterLogin(f func()) {
	s.traffic.loggedIn = f
	stop := context.AfterFunc(s.ctx, f)
	time.AfterFunc(maxLoginTurn, func() {
		stop()
		f()
	})
}

// countResponse records that the server has begun to respond.
func (t *traffic) countResponse() {
	if t.responses.Add(1) == loginResponses && t.loggedIn != nil {
		t.loggedIn()
	}
}
