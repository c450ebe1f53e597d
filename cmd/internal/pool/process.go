package pool

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/pg/bouncer"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

// process is one run of PgBouncer.
type process struct {
	*Pool
	dir     string // its working directory
	console *pgconn.Config
	users   map[string]string // a random password for each user that it has known

	auth     *os.File // its auth_file
	authText string   // the contents of auth

	failedHandshakes chan struct{} // run is the only sender
}

// serve runs PgBouncer, calls ready when that accepts clients, and returns the reason for its end.
func (p *process) serve(ctx context.Context, ready func()) error {
	// systemd sets the variable to a directory in memory.
	var err error
	if p.dir, err = os.MkdirTemp(os.Getenv("RUNTIME_DIRECTORY"), "pgregent-pool"); err != nil {
		return fmt.Errorf("create the pool's directory: %w; set TMPDIR to a writable directory", err)
	}
	defer func() { _ = os.RemoveAll(p.dir) }()
	if p.auth, err = createAuthFile(filepath.Join(p.dir, "users")); err != nil {
		return fmt.Errorf("create the pool's password file: %w", err)
	}
	defer func() { _ = p.auth.Close() }()
	if err := p.prepare(); err != nil {
		return err
	}

	var running sync.WaitGroup
	defer running.Wait()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	running.Go(func() { end(p.run(ctx)) })
	if err := p.command(ctx, func(*bouncer.Console) error { return nil }); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	p.Log.Info("pool is ready", "address", p.address.String(), "pgbouncer", fmt.Sprintf("%d.%d", p.program.major, p.program.minor))
	ready()
	running.Go(func() { p.keepFilesCurrent(ctx) })
	running.Go(func() { end(p.expireFailedLogins(ctx)) })
	for ctx.Err() == nil {
		if err := p.pauseForCutover(ctx); err != nil {
			return cmp.Or(context.Cause(ctx), err) // The next process is not paused.
		}
	}
	return context.Cause(ctx)
}

// prepare reserves the port, and creates PgBouncer's files and the directory of its console's socket.
func (p *process) prepare() (err error) {
	// If another program has the port, PgBouncer still starts, with only its Unix socket. The pool would then appear ready
	// while the application connects to that program.
	if p.port == nil {
		if p.port, err = p.program.reservePort(p.address); err != nil {
			return fmt.Errorf("--listen %s: %w; specify a free port, such as 127.0.0.1:6543", p.address, err)
		}
	}
	// The console's password goes only to this socket, which no other account can replace.
	sockets := filepath.Join(p.dir, socketDir)
	query := url.Values{"host": {sockets}, "port": {strconv.Itoa(int(p.address.Port()))}, "user": {adminUser}}
	if p.console, err = pgconn.ParseConfig("postgres:///pgbouncer?" + query.Encode()); err != nil {
		return err
	}
	// These would otherwise come from the application's variables in the environment.
	p.console.Password, p.console.RuntimeParams, p.console.ValidateConnect = rand.Text(), nil, nil
	p.users = map[string]string{adminUser: p.console.Password}
	p.failedHandshakes = make(chan struct{}, 1)
	_, err = p.writeFiles()
	// The proxy may be root, so PgBouncer's account must not be able to replace the files that it writes.
	return errors.Join(err, os.Mkdir(sockets, 0o700), p.program.giveOwnership(sockets), os.Chmod(p.dir, 0o711))
}

// pauseForCutover waits for the next cutover, and pauses the pool until that is over. It fails if the pool may still be paused.
func (p *process) pauseForCutover(ctx context.Context) error {
	var pause bouncer.Pause
	defer pause.Close()
	// On a busy machine, the logins could use up the leader's wait. After an error, Prepare tries again.
	_ = pause.Connect(ctx, p.console, commandTimeout)
	if !p.await(ctx, func(t proxy.Topology) bool { return t.Cutover }) {
		return nil
	}
	began := time.Now()
	isWithdrawn := func(t proxy.Topology) bool { return !t.Cutover }
	// A pool that is growing would begin its next login between the check for logins and PAUSE. At a size of 1, only an empty
	// pool begins one. A size of 0 means no limit in recent releases.
	if err := pause.Prepare(ctx, p.console, poolSizeSQL(1)); ctx.Err() != nil {
		return nil
	} else if err != nil {
		p.Log.Warn("failed to pause the pool for a cutover", "error", err)
		if pause.Console() != nil { // The size may have been changed.
			if err := p.resume(ctx, pause.Console()); err != nil {
				return err
			}
		}
		p.await(ctx, isWithdrawn)
		return nil
	}
	// The leader's wait began with the announcement. After that wait, PAUSE succeeds only because the leader aborts the transactions.
	if err := pause.Begin(max(topology.PauseTimeout-time.Since(began), 0).Round(time.Millisecond)); ctx.Err() != nil {
		return nil
	} else if err != nil {
		p.Log.Warn("failed to drain the pool for a cutover", "error", err)
	} else {
		p.Cluster.SetPaused(true)
		p.Log.Info("paused the pool for a cutover", "drain_time", time.Since(began).Round(time.Millisecond))
	}

	held, cancel := context.WithDeadline(ctx, began.Add(p.Hold))
	defer cancel()
	// A former primary refuses logins while it shuts down, and PgBouncer would pass that on to its clients.
	isOver := p.await(held, func(t proxy.Topology) bool { return !t.Cutover && t.Primary.Address != "" })
	p.Cluster.SetPaused(false)
	if err := p.resume(ctx, pause.Console()); err != nil {
		return err
	}
	p.Log.Info("resumed the pool", "duration", time.Since(began).Round(time.Millisecond))
	if !isOver && ctx.Err() == nil {
		p.Log.Warn("the cutover takes longer than --hold, so transactions may fail", "hold", p.Hold)
		p.await(ctx, isWithdrawn)
	}
	return nil
}

func poolSizeSQL(size int) string { return fmt.Sprintf("SET default_pool_size = %d", size) }

// resume restores the pool's size and ends its pause. It tries the open session first, because PgBouncer may have no descriptor
// left for another.
func (p *process) resume(ctx context.Context, open *bouncer.Console) error {
	attempt := func(c *bouncer.Console) error {
		_, err := c.Query(poolSizeSQL(p.Size), bouncer.ResponseTimeout)
		if err == nil {
			_, err = c.Resume()
		}
		return err
	}
	if attempt(open) != nil {
		if err := p.command(ctx, attempt); err != nil {
			return fmt.Errorf("resume PgBouncer: %w", err)
		}
	}
	return nil
}

// keepFilesCurrent passes new logins and CA certificates to PgBouncer, until ctx is done.
func (p *process) keepFilesCurrent(ctx context.Context) {
	needsReload, logged := false, ""
	for osproc.Sleep(ctx, refreshInterval) == nil {
		changed, err := p.writeFiles()
		if needsReload = needsReload || changed; needsReload && err == nil {
			err = p.command(ctx, (*bouncer.Console).Reload)
			if needsReload = err != nil; !needsReload {
				p.Log.Info("updated the pool's logins and CA certificates")
			}
		}
		if text := fmt.Sprint(err); text != logged {
			logged = text
			if err != nil && ctx.Err() == nil {
				p.Log.Warn("failed to update the pool's logins and CA certificates; it keeps the previous ones", "error", err)
			}
		}
	}
}

// expireFailedLogins briefly lowers server_connect_timeout after each failed handshake, until ctx is done. PgBouncer runs one server
// login at a time, so it opens no connection until one that it has overlooked times out. RECONNECT would end that login too, but would
// also close the connections that work. After an error, the timeout may still be low.
func (p *process) expireFailedLogins(ctx context.Context) error {
	setTimeout := func(d time.Duration) error {
		return p.exec(ctx, fmt.Sprintf("SET server_connect_timeout = '%f'", d.Seconds()))
	}
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-p.failedHandshakes:
		}
		// The logins that the proxy holds for lack of a primary must finish first, because PgBouncer rejects clients after a timeout.
		p.await(ctx, func(t proxy.Topology) bool { return t.Primary.Address != "" })
		_ = osproc.Sleep(ctx, failedLoginTimeout)
		err := setTimeout(failedLoginTimeout)
		_ = osproc.Sleep(ctx, time.Second) // PgBouncer checks its timeouts three times per second.
		if err = errors.Join(err, setTimeout(p.connectTimeout())); err != nil {
			return err
		}
	}
}

// exec runs a command that returns no rows.
func (p *process) exec(ctx context.Context, sql string) error {
	return p.command(ctx, func(c *bouncer.Console) error {
		_, err := c.Query(sql, bouncer.ResponseTimeout)
		return err
	})
}

// command calls f with a new session of the console, and repeats that until it succeeds or commandTimeout has passed.
func (p *process) command(ctx context.Context, f func(*bouncer.Console) error) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	for {
		c, err := bouncer.Open(ctx, p.console, commandTimeout)
		if err == nil {
			err = f(c)
			c.Close()
		}
		if err == nil || osproc.Sleep(ctx, retryInterval) != nil {
			return err
		}
	}
}
