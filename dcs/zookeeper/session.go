package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// session is a ZooKeeper session with its own connection, which carries the puts bound to it.
type session struct {
	store *Store
	link  *link
	id    int64
	ttl   time.Duration
	timer *time.Timer // closes the session if Renew is not called for the TTL

	closing chan struct{} // held during Close

	mu       sync.Mutex
	renewing int       // calls of Renew in flight
	renewed  time.Time // time of the last successful Renew
	expired  bool      // by the timer
}

var _ dcs.Session = (*session)(nil)

const expiryRecheckInterval = 50 * time.Millisecond // while a late Renew is in flight

// errUnrenewed is the error of a session that the client closed because it was not renewed.
var errUnrenewed = fmt.Errorf("%w: it was not renewed within its TTL", dcs.ErrSessionLost)

// errUnconfirmed is the error of a session whose Close got no response.
var errUnconfirmed = errors.New("no server confirmed that the session was closed")

// OpenSession implements dcs.Store. A TTL below Limits.MinTTL is raised. A TTL above the servers' maximum (by default
// 20 ticks, or 40 s) is an error, because they would shorten it. An unknown outcome leaves at most a session without
// keys.
func (s *Store) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	if err := s.usable(ctx); err != nil {
		return nil, err
	}
	ttl = max(ttl.Round(0), time.Duration(s.minTTL.Load()))
	ttl = (ttl + time.Millisecond - 1).Truncate(time.Millisecond)
	if ttl > math.MaxInt32*time.Millisecond {
		return nil, fmt.Errorf("%w: session TTL %v exceeds ZooKeeper's maximum of %v", dcs.ErrMalformed, ttl,
			math.MaxInt32*time.Millisecond)
	}
	n := &session{store: s, closing: make(chan struct{}, 1)}
	var err error
	if n.link, err = newLink(s, ttl, true, s.rotation, nil); err != nil {
		return nil, err
	}
	if err = n.link.await(ctx); err == nil {
		err = s.authenticate(ctx, n.link)
	}
	if err != nil {
		n.link.stop(err)
		if s.closing.Load() {
			err = dcs.ErrClosed
		}
		return nil, fmt.Errorf("%w: %w", dcs.ErrUnknown, err)
	}
	n.link.mu.Lock()
	n.id, n.ttl = n.link.session, n.link.ttl
	n.link.mu.Unlock()
	if n.ttl < ttl {
		n.link.closeGracefully(time.Second)
		s.maxTTL.Store(int64(n.ttl))
		return nil, fmt.Errorf("%s limits sessions to %v, but %v is needed; raise maxSessionTimeout or tickTime on the servers",
			n.link.server(), n.ttl, ttl)
	}
	if n.ttl > ttl {
		s.minTTL.Store(max(s.minTTL.Load(), int64(n.ttl)))
	}
	n.mu.Lock()
	n.renewed = time.Now()
	n.timer = time.AfterFunc(n.ttl, n.expire)
	n.mu.Unlock()
	s.mu.Lock()
	s.sessions[n.ID()] = n
	s.mu.Unlock()
	context.AfterFunc(n.link.ctx, func() {
		n.mu.Lock()
		n.timer.Stop()
		n.mu.Unlock()
		s.mu.Lock()
		delete(s.sessions, n.ID())
		s.mu.Unlock()
	})
	return n, nil
}

// expire closes a session that was not renewed. The library's pings would otherwise keep it alive forever.
func (n *session) expire() {
	n.mu.Lock()
	if n.link.ctx.Err() != nil { // already closed
		n.mu.Unlock()
		return
	}
	left := n.ttl - time.Since(n.renewed)
	if n.renewing > 0 { // wait for the outcome of the Renew in flight
		left = max(left, expiryRecheckInterval)
	}
	if left > 0 {
		n.timer.Reset(left)
		n.mu.Unlock()
		return
	}
	n.expired = true
	n.mu.Unlock()
	n.link.end(errUnrenewed, time.Second)
}

// ID implements dcs.Session. It returns ZooKeeper's session ID in 16 hexadecimal digits.
func (n *session) ID() string { return sessionID(n.id) }

// TTL implements dcs.Session.
func (n *session) TTL() time.Duration { return n.ttl }

// Renew implements dcs.Session with a no-op transaction that the quorum must commit. A ping would prove nothing,
// because only the connected server responds to it.
func (n *session) Renew(ctx context.Context) error {
	n.mu.Lock()
	if n.expired {
		n.mu.Unlock()
		return errUnrenewed
	}
	n.renewing++ // keeps the timer from expiring the session meanwhile
	n.mu.Unlock()
	err := n.renew(ctx)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.renewing--
	if err == nil {
		n.renewed = time.Now()
	}
	return err
}

// Renewed implements dcs.Session. Only Renew renews the session.
func (n *session) Renewed() (ago time.Duration, ok bool) { return 0, false }

func (n *session) renew(ctx context.Context) error {
	ctx, cancel := n.store.withTimeout(ctx)
	defer cancel()
	var last error
	for {
		if err := n.usable(ctx); err != nil {
			return unknownOutcome(err, last)
		}
		err := n.store.touch(ctx, n.link)
		switch {
		case err == nil && n.link.ctx.Err() == nil:
			return nil
		case errors.Is(err, zk.ErrSessionExpired):
			n.link.stop(dcs.ErrSessionLost)
		case errors.Is(err, zk.ErrNoNode):
			if err = n.store.mkdirs(ctx, n.link, append(parentsOf(n.store.prefix), n.store.prefix)); err != nil &&
				!isNoResponse(err) {
				return err
			}
		case err != nil && !isNoResponse(err):
			return fmt.Errorf("%s: %w", n.link.server(), err)
		}
		if err != nil {
			last = err
		}
	}
}

// usable waits for the session's connection, or returns the reason why there is none.
func (n *session) usable(ctx context.Context) error {
	if n.store.closing.Load() {
		return dcs.ErrClosed
	}
	if err := ctx.Err(); err != nil {
		return context.Cause(ctx)
	}
	err := n.link.await(ctx)
	if err != nil && n.store.closing.Load() {
		return dcs.ErrClosed
	}
	return err
}

// unknownOutcome returns the error of a call. It wraps dcs.ErrUnknown if an earlier attempt failed with last.
func unknownOutcome(err, last error) error {
	switch {
	case errors.Is(err, dcs.ErrSessionLost) || last == nil:
		return err
	default:
		return fmt.Errorf("%w: %w", dcs.ErrUnknown, hedged.Failures{err, last})
	}
}

// Close implements dcs.Session. If the servers do not respond, the connection is dropped and the session expires after
// its TTL.
func (n *session) Close(ctx context.Context) error {
	ctx, cancel := n.store.withTimeout(ctx)
	defer cancel()
	select {
	case n.closing <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-n.closing }()
	switch err := n.usable(ctx); {
	case errors.Is(err, dcs.ErrSessionLost):
		return nil
	case err != nil:
		return err
	}
	limit := n.store.config.Timeout
	if end, callTimeout := ctx.Deadline(); callTimeout {
		limit = time.Until(end)
	}
	stop := context.AfterFunc(ctx, func() { n.link.cut(n.link.connection()) })
	defer stop()
	if !n.link.end(errUnconfirmed, limit) {
		return fmt.Errorf("%w: %w", dcs.ErrUnknown, errUnconfirmed)
	}
	return nil
}

// closeGracefully closes the link's session, waiting up to timeout, and then stops the link. It reports whether the
// server confirmed.
func (l *link) closeGracefully(timeout time.Duration) bool { return l.end(dcs.ErrClosed, timeout) }

// end is like closeGracefully. If the server does not confirm, later calls fail with reason.
func (l *link) end(reason error, timeout time.Duration) (confirmed bool) {
	defer func() {
		if confirmed {
			reason = dcs.ErrSessionLost
		}
		l.stop(reason)
	}()
	l.mu.Lock()
	up, w := l.up, l.wire
	l.mu.Unlock()
	if !up {
		return false
	}
	go l.zk.Close() // takes at most a second, or less once the link stops
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-l.closed:
		return true
	case <-w.broken:
	case <-l.ctx.Done():
	case <-timer.C:
	}
	select {
	case <-l.closed:
		return true
	default:
		return false
	}
}

// sessionID formats a session ID in 16 hexadecimal digits, like ZooKeeper's tools.
func sessionID(id int64) string { return fmt.Sprintf("%016x", uint64(id)) }

// sessionOf returns the open session of this Store with the given ID.
func (s *Store) sessionOf(id string) (*session, error) {
	if n, err := strconv.ParseUint(id, 16, 64); err != nil || n == 0 || len(id) != 16 {
		return nil, fmt.Errorf("%w: %q is not a session ID: must be 16 hexadecimal digits", dcs.ErrMalformed, id)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := s.sessions[id]; n != nil {
		return n, nil
	}
	return nil, fmt.Errorf("%w: this client has no open session %s", dcs.ErrSessionLost, id)
}
