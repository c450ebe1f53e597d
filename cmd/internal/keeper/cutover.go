package keeper

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/pg/sessionstate"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

const (
	// idleAfter is how long a session must have been unused to be disconnected before the pause.
	idleAfter = time.Second
	// concurrentReads limits the sessions whose state is read at once while the primary serves other clients.
	concurrentReads = 8
	// maxReads limits them at any time. A server that gets thousands of reads together finishes none of them before the pause has ended.
	maxReads = 64
	// busyTimeout is how long a preparation waits for the end of a transaction, and a pause for a request that may remove an obstacle.
	busyTimeout = 100 * time.Millisecond
	// maxGracePeriod is how long a pause lets a session continue for that purpose.
	maxGracePeriod = topology.PauseTimeout / 2
)

// A term is a time during which sessions may connect to one primary.
type term struct {
	ctx     context.Context
	end     context.CancelFunc
	primary proxy.Server
	cas     string
	tls     *tls.Config
}

func (k *Keeper) requestHold() time.Duration { return max(k.Hold, minRequestHold) }

// follow reacts to the cluster's topology until the keeper is closed.
func (k *Keeper) follow() {
	var endPreparation, resume func() // not nil during a preparation or a pause
	var leadership string
	for k.ctx.Err() == nil {
		current, outdated := k.Cluster.Topology()
		hasPrimary := current.Primary.Address != "" && !current.Cutover
		if hasPrimary {
			if resume == nil && leadership != current.Term {
				k.closeDisconnected()
			}
			leadership = current.Term
		}
		k.setTerm(current, hasPrimary)
		switch {
		case current.Cutover && resume == nil:
			resume = k.start(k.pause)
		case hasPrimary && resume != nil:
			resume()
			resume = nil
		}
		switch {
		case current.Preparing && endPreparation == nil:
			endPreparation = k.start(k.prepare)
		case !current.Preparing && endPreparation != nil:
			endPreparation()
			endPreparation = nil
		}
		select {
		case <-outdated:
		case <-k.ctx.Done():
		}
	}
}

// start runs f in the background. stop cancels it, and waits until it has returned.
func (k *Keeper) start(f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(k.ctx)
	done := make(chan struct{})
	k.tasks.Go(func() {
		defer close(done)
		f(ctx)
	})
	return func() {
		cancel()
		<-done
	}
}

func (k *Keeper) setTerm(current proxy.Topology, hasPrimary bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if t := k.term; t != nil {
		if hasPrimary && isSameServer(t.primary, current.Primary) && t.cas == current.CACertificates {
			return
		}
		t.end()
		k.term = nil
	}
	if hasPrimary {
		k.term = &term{primary: current.Primary, cas: current.CACertificates, tls: k.TLS(current.Primary, current.CACertificates)}
		k.term.ctx, k.term.end = context.WithCancel(k.ctx)
		close(k.changed)
		k.changed = make(chan struct{})
	}
}

// awaitTerm waits until there is a primary.
func (k *Keeper) awaitTerm(ctx context.Context) (*term, error) {
	for ctx.Err() == nil {
		k.mu.Lock()
		t, changed := k.term, k.changed
		k.mu.Unlock()
		if t != nil {
			return t, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil, context.Cause(ctx)
}

func (k *Keeper) allSessions() []*session {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Values(k.sessions))
}

// closeDisconnected ends the sessions that have not been used since an earlier cutover. A failover may have lost commits, and a closed
// connection is how an application learns of it. The router closes the sessions that have a backend.
func (k *Keeper) closeDisconnected() {
	count := 0
	for _, s := range k.allSessions() {
		s.mu.Lock()
		if s.state != nil {
			s.end(errFailover)
			count++
		}
		s.mu.Unlock()
	}
	if count > 0 {
		k.Log.Info("closed the idle sessions that had no backend", "sessions", count, "reason", errFailover)
	}
}

// forEachSession calls f for a few sessions at a time, until ctx is done.
func (k *Keeper) forEachSession(ctx context.Context, f func(*session)) {
	var running sync.WaitGroup
	slots := make(chan struct{}, concurrentReads)
	for _, s := range k.allSessions() {
		if slots <- struct{}{}; ctx.Err() != nil {
			break
		}
		running.Go(func() {
			f(s)
			<-slots
		})
	}
	running.Wait()
}

// prepare disconnects the idle sessions. It reads the state of the others too, because their backends then have the catalogs in their
// caches, and are several times faster during the pause.
func (k *Keeper) prepare(ctx context.Context) {
	current, _ := k.Cluster.Topology()
	pass := k.states.NewPass()
	k.forEachSession(ctx, func(s *session) {
		began := time.Now()
		obstacle := s.examine(ctx, pass, busyTimeout, true)
		s.mu.Lock()
		s.examined, s.examinedAt = obstacle, began
		isActive := s.backend != nil
		s.mu.Unlock()
		mayMove := obstacle == nil || errors.Is(obstacle, busy) || errors.Is(obstacle, unread)
		if isActive && current.Candidate.Address != "" && mayMove {
			s.openSpare(ctx, current)
		}
	})
	k.Cluster.SetPrepared(true)
	<-ctx.Done()
	k.Cluster.SetPrepared(false)
}

// examine returns why the session cannot be moved, or nil. It waits for the end of a transaction for at most patience.
func (s *session) examine(ctx context.Context, pass *sessionstate.Pass, patience time.Duration, disconnectsIdle bool) error {
	if s.startup.isReplication() {
		return sessionstate.Replication
	}
	s.mu.Lock()
	isIdle := time.Since(s.usedAt) >= idleAfter
	s.mu.Unlock()
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	b, err := s.claim(waiting)
	if err != nil {
		return s.unclaimedObstacle()
	}
	defer s.release()
	if b == nil {
		return nil
	}
	ctx, cancel = context.WithTimeout(ctx, topology.PauseTimeout)
	defer cancel()
	state, err := s.readState(ctx, pass, b)
	if err == nil && disconnectsIdle && isIdle {
		s.disconnect(b, state)
		select { // The exits of thousands of backends would compete with the cutover.
		case <-b.done:
		case <-ctx.Done():
		}
	}
	return err
}

// pause stops every session between two transactions, and then tells the leader. It lasts until ctx is done.
func (k *Keeper) pause(ctx context.Context) {
	began, sessions := time.Now(), k.allSessions()
	pass := k.states.NewPass()
	var draining, holding sync.WaitGroup
	var counting sync.Mutex
	unmoved := len(sessions)
	k.Cluster.SetUnmoved(unmoved)
	drained := func(isMoved bool) {
		defer draining.Done()
		counting.Lock()
		defer counting.Unlock()
		if isMoved {
			unmoved--
			k.Cluster.SetUnmoved(unmoved)
		}
	}
	for _, s := range sessions {
		draining.Add(1)
		holding.Go(func() { s.pause(ctx, pass, drained) })
	}
	draining.Wait()
	k.Cluster.SetPaused(true)
	if len(sessions) > 0 && ctx.Err() == nil {
		k.Log.Info("paused the sessions for a cutover", "drain_time", time.Since(began).Round(time.Millisecond))
	}
	<-ctx.Done()
	k.Cluster.SetPaused(false)
	holding.Wait()
	k.Cluster.SetUnmoved(0)
	if len(sessions) > 0 {
		k.Log.Info("resumed the sessions", "duration", time.Since(began).Round(time.Millisecond))
	}
}

// pause disconnects the session at the end of its transaction, and calls drained. A session that cannot be moved keeps its backend, and
// is held until ctx is done. So it ends when the server stops, and continues if the cutover is called off.
func (s *session) pause(ctx context.Context, pass *sessionstate.Pass, drained func(isMoved bool)) {
	began, obstacle := time.Now(), error(sessionstate.Replication)
	before, _ := s.keeper.Cluster.Topology()
	// The server's shutdown waits for the acknowledgments of a replication client, so that must not be held.
	for mayContinue := true; !s.startup.isReplication(); {
		obstacle = s.unclaimedObstacle()
		s.setObstacle(obstacle)
		b, err := s.claim(ctx)
		if err != nil {
			break
		}
		s.setObstacle(unread)
		obstacle = s.leave(ctx, pass, b)
		if !mayContinue || time.Since(began) > maxGracePeriod || !s.maySoonRelease(obstacle) {
			defer s.release()
			break
		}
		mayContinue = s.admitOneRequest(ctx)
	}
	s.setObstacle(obstacle)
	drained(obstacle == nil || s.ctx.Err() != nil) // The cutover does not close a session that has ended by itself.
	if obstacle == nil {
		return
	}
	<-ctx.Done()
	// Under a new leader the session is lost, even if a slow client has yet to notice.
	if after, _ := s.keeper.Cluster.Topology(); after.Term == before.Term {
		s.setObstacle(nil)
	}
}

var releasable = []error{sessionstate.AdvisoryLock, sessionstate.HeldCursor, sessionstate.TemporaryObjects}

// maySoonRelease reports whether obstacle is of a kind that applications hold across a few transactions, as Django does with the cursor of
// an iterator. One that the preparation has found too is probably permanent, and not worth a longer pause for everybody.
func (s *session) maySoonRelease(obstacle error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return obstacle != s.examined && slices.Contains(releasable, obstacle)
}

// admitOneRequest releases a claimed session, and reports whether its client has a request, or sends one within busyTimeout.
func (s *session) admitOneRequest(ctx context.Context) bool {
	released := time.Now()
	s.release()
	s.mu.Lock()
	defer s.mu.Unlock()
	timeout := busyTimeout
	if s.cancelHeld != nil {
		timeout = maxGracePeriod
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return s.await(ctx, func() bool { return s.usedAt.After(released) }) == nil
}

// leave disconnects a claimed session from b, which may be nil. It does not wait for the backend to exit.
func (s *session) leave(ctx context.Context, pass *sessionstate.Pass, b *backend) error {
	if b == nil {
		return nil
	}
	if obstacle := s.lastingObstacle(); obstacle != nil {
		return obstacle
	}
	state, err := s.readState(ctx, pass, b)
	if err == nil {
		s.disconnect(b, state)
	}
	return err
}

// lastingObstacle returns the obstacle that the preparation has found, if the session has made it itself and has been idle since.
// Reading thousands of such sessions again would use up the pause of those that can be moved.
func (s *session) lastingObstacle() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	isOwn := errors.Is(s.examined, sessionstate.Listening) || slices.Contains(releasable, s.examined)
	if isOwn && s.usedAt.Before(s.examinedAt) {
		return s.examined
	}
	return nil
}

func (s *session) setObstacle(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.obstacle = err
}
