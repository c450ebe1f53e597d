// Package pgbouncer pauses PgBouncer's clients while the leader changes. A planned switchover then fails no
// transaction, and an unplanned failover delays clients little longer than the failover itself.
//
//	poolers, err := pgbouncer.New(pgbouncer.Options{Consoles: consoles, Server: "10.0.0.9:5432"})
//	parts, err := pgregent.Config{Callbacks: poolers.Callbacks(), ...}.Parts()
//	parts.Node.BeforeDemotion = poolers.Pause
//
// The poolers must reach the primary at an address that follows it, such as one managed by callbacks/vip. Before a
// graceful demotion they are paused: running transactions finish and new queries wait. A pause outlives the connection
// that requested it. The next primary resumes the poolers, so this works even if the host that paused them fails.
package pgbouncer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/internal/pg/bouncer"
	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// Options configure the poolers. They must be the same on all members.
type Options struct {
	// Consoles are the connection strings of the poolers' admin consoles, such as
	// postgres://admin:secret@10.0.0.21:6432/pgbouncer. The database must be pgbouncer, and the user must be listed in
	// admin_users.
	Consoles []string
	// Server is the host:port at which the poolers reach the primary. Clients are resumed once it accepts connections,
	// or immediately if Server is empty.
	Server string
	// DrainTimeout is how long Pause waits for transactions to finish. Zero means one second. The demotion aborts transactions
	// that take longer.
	DrainTimeout time.Duration
}

// Poolers controls the PgBouncer instances of one cluster.
type Poolers struct {
	poolers       []*pooler
	serverAddress string
	drainTimeout  time.Duration
}

// pooler is one PgBouncer.
type pooler struct {
	consoleConfig atomic.Pointer[pgconn.Config]

	mu         sync.Mutex      // also held during RESUME
	pausing    bool            // this member is currently pausing the pooler
	pausedAt   time.Time       // when the last pause started or completed; zero once it is over
	resumedFor callbacks.Event // the event for which the pooler was last resumed
}

// New validates the options. It does not connect to the poolers.
func New(o Options) (*Poolers, error) {
	p := &Poolers{serverAddress: o.Server, drainTimeout: cmp.Or(o.DrainTimeout, time.Second)}
	if len(o.Consoles) == 0 {
		return nil, errors.New("pgbouncer: no admin console is configured: list one per pooler, such as " +
			"postgres://admin:secret@host:6432/pgbouncer")
	}
	for i, text := range o.Consoles {
		c, err := pgconn.ParseConfig(text)
		if err != nil {
			return nil, fmt.Errorf("pgbouncer: console %d: %w", i+1, err) // err does not contain the password
		}
		if c.Database != "pgbouncer" {
			return nil, fmt.Errorf("pgbouncer: console %d has the database %q, expected pgbouncer", i+1, c.Database)
		}
		b := new(pooler)
		b.consoleConfig.Store(c)
		p.poolers = append(p.poolers, b)
	}
	if _, _, err := net.SplitHostPort(p.serverAddress); p.serverAddress != "" && err != nil {
		return nil, fmt.Errorf("pgbouncer: invalid server %q: expected host:port", p.serverAddress)
	}
	return p, nil
}

// UseCredentialsOf makes each pooler that next also has log in with the user, password and certificates of next. A pause in progress
// continues. It is safe for concurrent use.
func (p *Poolers) UseCredentialsOf(next *Poolers) {
	for _, b := range p.poolers {
		for _, other := range next.poolers {
			if other.address() == b.address() {
				b.consoleConfig.Store(other.consoleConfig.Load())
			}
		}
	}
}

const (
	applyTimeout = 10 * time.Second
	// maxPauseDuration is the time after which the demotion must be over and the clients should have been resumed.
	maxPauseDuration = 10 * time.Second
	// awaitResumeTimeout is how long a former primary waits for the resume before it reports a problem. A handover
	// normally takes a fraction of a second.
	awaitResumeTimeout = time.Second
	// pollInterval is the time between two checks of whether it has resumed them.
	pollInterval = 20 * time.Millisecond
	// latePauseWindow is how long after a leader change a PAUSE may still arrive from a former leader whose agent or
	// host was stalled.
	latePauseWindow = time.Minute
)

// Callbacks returns one callback per pooler, for ha.Config.Callbacks. Each resumes its pooler as soon as this member is
// the primary.
func (p *Poolers) Callbacks() (all []callbacks.Callback) {
	for _, b := range p.poolers {
		apply := func(ctx context.Context, e callbacks.Event) error { return b.resumeIfNeeded(ctx, e, p.serverAddress) }
		check := func(ctx context.Context, primary callbacks.Primary) error {
			return b.checkRoute(ctx, primary, p.serverAddress)
		}
		all = append(all, callbacks.With(callbacks.Func(apply), callbacks.Options{Name: "pgbouncer " + b.address(),
			Timeout: applyTimeout, ReapplyOnRenewal: true, CheckRoute: check}))
	}
	return all
}

func (b *pooler) address() string {
	c := b.consoleConfig.Load()
	return net.JoinHostPort(c.Host, fmt.Sprint(c.Port))
}

// cannotResumeFormat suits both a replica and a primary whose callbacks have not yet received the promotion.
const cannotResumeFormat = "this member cannot resume the pooler: %w"

// resumeIfNeeded resumes the pooler for a new primary.
func (b *pooler) resumeIfNeeded(ctx context.Context, e callbacks.Event, server string) error {
	if !e.IsPrimary() {
		return b.checkAccessOrUndoOwnPause(ctx, server)
	}
	b.mu.Lock()
	needsResume := b.needsResume(e)
	b.mu.Unlock()
	if !needsResume {
		return nil
	}
	if err := waitForServer(ctx, server); err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.needsResume(e) {
		return nil // a demotion has begun meanwhile
	}
	if err := b.resume(ctx, e); err != nil {
		return fmt.Errorf(cannotResumeFormat, err)
	}
	b.resumedFor, b.pausedAt = e, time.Time{}
	return nil
}

// needsResume reports whether clients may be waiting for the primary event e. b.mu must be held.
func (b *pooler) needsResume(e callbacks.Event) bool {
	if b.pausedAt.After(e.At) {
		return time.Since(b.pausedAt) >= maxPauseDuration
	}
	return !b.alreadyResumedFor(e) || time.Since(e.At) < latePauseWindow
}

func (b *pooler) alreadyResumedFor(e callbacks.Event) bool {
	return b.resumedFor.At.Equal(e.At) && b.resumedFor.Epoch == e.Epoch
}

func (b *pooler) resume(ctx context.Context, e callbacks.Event) error {
	c, err := bouncer.Open(ctx, b.consoleConfig.Load(), bouncer.ResponseTimeout)
	if err != nil {
		return err
	}
	defer c.Close()
	wasPaused, err := c.IsPaused()
	if wasPaused || err != nil {
		wasPaused, err = c.Resume()
	}
	if err != nil || wasPaused || b.alreadyResumedFor(e) || e.Action != callbacks.OnRoleChange {
		return err
	}
	// The pooler was not paused, so the previous primary failed. Each idle connection to its host would block a client
	// until TCP times out. At any other time, RECONNECT would only fail the clients of a login in progress.
	if _, err = c.Query(bouncer.FastLoginRetrySQL, bouncer.ResponseTimeout); err == nil {
		_, err = c.Query("RECONNECT", bouncer.ResponseTimeout)
	}
	return err
}

// checkAccessOrUndoOwnPause checks in advance that this member would be able to resume the pooler. It also resumes a
// pause of its own if the new primary does not: the new primary may be unable to reach the pooler, or the PAUSE of a
// stalled host may have arrived after latePauseWindow.
func (b *pooler) checkAccessOrUndoOwnPause(ctx context.Context, server string) error {
	c, err := bouncer.Open(ctx, b.consoleConfig.Load(), bouncer.ResponseTimeout)
	if err != nil {
		return fmt.Errorf(cannotResumeFormat, err)
	}
	defer c.Close()
	since, wait := b.ownPauseInEffect(c)
	for began := time.Now(); wait && time.Since(since) < maxPauseDuration; since, wait = b.ownPauseInEffect(c) {
		if ctx.Err() != nil || time.Since(began) >= awaitResumeTimeout {
			return errors.New("the pooler is paused until the new primary resumes it")
		}
		_ = osproc.Sleep(ctx, pollInterval)
	}
	if wait {
		if err := waitForServer(ctx, server); err != nil {
			return err
		}
		if _, err := c.Resume(); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return ctx.Err() // the pooler's state is unknown
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pausedAt = time.Time{}
	return nil
}

// ownPauseInEffect reports whether this member has paused the pooler, or is about to, and since when.
func (b *pooler) ownPauseInEffect(c *bouncer.Console) (since time.Time, inEffect bool) {
	b.mu.Lock()
	since, pausing := b.pausedAt, b.pausing
	b.mu.Unlock()
	if pausing {
		return time.Now(), true
	}
	if since.IsZero() {
		return since, false
	}
	paused, err := c.IsPaused()
	return since, err == nil && paused
}

// waitForServer waits until address accepts connections. It returns immediately if address is empty.
func waitForServer(ctx context.Context, address string) error {
	for address != "" {
		dialer := net.Dialer{Timeout: 50 * time.Millisecond}
		conn, err := dialer.DialContext(ctx, "tcp", address)
		if err == nil {
			return conn.Close()
		}
		if osproc.Sleep(ctx, 5*time.Millisecond) != nil {
			return fmt.Errorf("the poolers' server address does not accept connections: %w", err)
		}
	}
	return nil
}
