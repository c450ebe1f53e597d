// Package pool runs PgBouncer in transaction mode in front of a proxy, and pauses it while the leader announces a cutover.
//
// The pause does not depend on anyone to end it. The pool resumes when the topology has a primary without a cutover, which is also
// the case when the announcing leader fails or its stream stalls, and at the latest after Config.Hold.
package pool

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/pg/bouncer"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

const (
	// commandTimeout is how long PgBouncer may take to start or to respond.
	commandTimeout = 10 * time.Second
	// retryInterval separates the attempts of a command.
	retryInterval = 10 * time.Millisecond
	// restartInterval is the least time between two starts of PgBouncer.
	restartInterval = time.Second
	// refreshInterval is how often the files are compared with their sources.
	refreshInterval = 2 * time.Second
)

// Pool is a supervised PgBouncer.
type Pool struct {
	Config
	address netip.AddrPort
	program program
	console *pgconn.Config

	stop    context.CancelFunc
	running sync.WaitGroup
}

// Start returns when PgBouncer accepts clients, and keeps it running until ctx is done or Close is called. It first waits for the
// cluster's CA certificates, without which PgBouncer cannot verify a server, for at most c.Hold.
func Start(ctx context.Context, c Config) (*Pool, error) {
	p := &Pool{Config: c}
	var err error
	if p.address, err = c.validate(); err != nil {
		return nil, err
	}
	if p.program, err = findProgram(ctx, c.Program); err != nil {
		return nil, err
	}
	// The console's password must not be sent to another program that listens there.
	probe, err := net.Listen("tcp", p.address.String())
	if err != nil {
		return nil, fmt.Errorf("--listen: %w; specify a free port, such as 127.0.0.1:6543", err)
	}
	_ = probe.Close()
	if p.console, err = pgconn.ParseConfig("postgres://" + adminUser + "@" + p.address.String() + "/pgbouncer?sslmode=disable"); err != nil {
		return nil, err
	}
	// These come from the application's environment otherwise.
	p.console.Password, p.console.RuntimeParams, p.console.ValidateConnect = rand.Text(), nil, nil
	waiting, cancel := context.WithTimeout(ctx, c.Hold)
	defer cancel()
	if !p.await(waiting, func(t proxy.Topology) bool { return c.CAFile != "" || t.CACertificates != "" }) {
		return nil, errors.New("no member has sent the cluster's CA certificate; make sure that the token is valid, " +
			"and that this machine can reach the members' REST API")
	}

	ctx, p.stop = context.WithCancel(ctx)
	started := make(chan error, 1)
	p.running.Go(func() { p.supervise(ctx, started) })
	if err := <-started; err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// Close stops PgBouncer, which ends its clients' sessions, and removes its files.
func (p *Pool) Close() {
	p.stop()
	p.running.Wait()
}

// supervise starts PgBouncer again whenever it exits. It sends the result of the first start to started.
func (p *Pool) supervise(ctx context.Context, started chan<- error) {
	var first sync.Once
	for ctx.Err() == nil {
		next := time.Now().Add(restartInterval)
		err := p.serve(ctx, func() { first.Do(func() { started <- nil }) })
		first.Do(func() { started <- err; p.stop() })
		if ctx.Err() == nil {
			p.Log.Error("the pool has stopped; starting it again", "error", err)
			_ = osproc.Sleep(ctx, time.Until(next))
		}
	}
	first.Do(func() { started <- ctx.Err() })
}

// serve runs one PgBouncer process, calls ready when that accepts clients, and returns the reason for its end.
func (p *Pool) serve(ctx context.Context, ready func()) error {
	// systemd sets the variable to a directory in memory. Only the proxy may create files in dir, because it may be root.
	dir, err := os.MkdirTemp(os.Getenv("RUNTIME_DIRECTORY"), "pgregent-pool")
	if err != nil {
		return fmt.Errorf("create the pool's directory: %w; set TMPDIR to a writable directory", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if _, err = p.writeFiles(dir); err == nil {
		err = os.Chmod(dir, 0o711) //nolint:gosec // PgBouncer may have another account, and only that can read the files.
	}
	if err != nil {
		return err
	}

	var process sync.WaitGroup
	defer process.Wait()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	process.Go(func() { end(p.program.run(ctx, dir, p.Log)) })
	if err := p.command(ctx, func(*bouncer.Console) error { return nil }); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	p.Log.Info("pool is ready", "address", p.address.String(), "pgbouncer", fmt.Sprintf("%d.%d", p.program.major, p.program.minor))
	ready()
	process.Go(func() { p.keepFilesCurrent(ctx, dir) })
	for p.await(ctx, func(t proxy.Topology) bool { return t.Cutover }) {
		if err := p.pauseForCutover(ctx); err != nil {
			return cmp.Or(context.Cause(ctx), err) // The next process is not paused.
		}
	}
	return context.Cause(ctx)
}

// pauseForCutover pauses the pool until the cutover is over. It fails if the pool may still be paused.
func (p *Pool) pauseForCutover(ctx context.Context) error {
	began := time.Now()
	pause, err := bouncer.PreparePause(ctx, p.console)
	if err == nil {
		err = pause.Begin(topology.PauseTimeout)
	}
	pause.Close()
	if err != nil {
		p.Log.Warn("failed to drain the pool for a cutover", "error", err)
	} else {
		p.Cluster.SetPaused(true)
		p.Log.Info("paused the pool for a cutover", "duration", time.Since(began).Round(time.Millisecond))
	}

	held, cancel := context.WithDeadline(ctx, began.Add(p.Hold))
	defer cancel()
	// A former primary refuses logins while it shuts down, and PgBouncer would pass that on to its clients.
	isOver := p.await(held, func(t proxy.Topology) bool { return !t.Cutover && t.Primary.Address != "" })
	p.Cluster.SetPaused(false)
	if err := p.command(ctx, func(c *bouncer.Console) error { _, err := c.Resume(); return err }); err != nil {
		return fmt.Errorf("resume PgBouncer: %w", err)
	}
	p.Log.Info("resumed the pool", "duration", time.Since(began).Round(time.Millisecond))
	if !isOver {
		p.Log.Warn("the cutover takes longer than --hold, so transactions may fail", "hold", p.Hold)
		p.await(ctx, func(t proxy.Topology) bool { return !t.Cutover })
	}
	return nil
}

// keepFilesCurrent passes new logins and CA certificates to PgBouncer, until ctx is done.
func (p *Pool) keepFilesCurrent(ctx context.Context, dir string) {
	needsReload, logged := false, ""
	for osproc.Sleep(ctx, refreshInterval) == nil {
		changed, err := p.writeFiles(dir)
		if needsReload = needsReload || changed; needsReload && err == nil {
			err = p.command(ctx, func(c *bouncer.Console) error {
				_, err := c.Query("RELOAD", bouncer.ResponseTimeout)
				return err
			})
			needsReload = err != nil
		}
		if text := fmt.Sprint(err); text != logged {
			logged = text
			if err != nil {
				p.Log.Warn("failed to update the pool's logins and CA certificates; it keeps the previous ones", "error", err)
			}
		}
	}
}

// command calls f with a new session of the console, and repeats that until it succeeds or commandTimeout has passed.
func (p *Pool) command(ctx context.Context, f func(*bouncer.Console) error) error {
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

// await waits until the topology satisfies condition. It returns false if ctx is done first.
func (p *Pool) await(ctx context.Context, condition func(proxy.Topology) bool) bool {
	for ctx.Err() == nil {
		current, outdated := p.Cluster.Topology()
		if condition(current) {
			return true
		}
		select {
		case <-outdated:
		case <-ctx.Done():
		}
	}
	return false
}
