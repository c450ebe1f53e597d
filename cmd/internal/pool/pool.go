// Package pool runs PgBouncer in transaction mode in front of a proxy, and pauses it while the leader announces a cutover.
//
// The pause does not depend on anyone to end it. The pool resumes when the topology has a primary without a cutover, which is also
// the case when the announcing leader fails or its stream stalls, and at the latest after Config.Hold.
package pool

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/sys/osproc"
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
	// failedLoginTimeout is server_connect_timeout after a failed handshake.
	failedLoginTimeout = 500 * time.Millisecond
)

// Pool is a supervised PgBouncer.
type Pool struct {
	Config
	address netip.AddrPort
	program program
	port    *os.File // the socket that reserves address, or nil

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
	_ = p.port.Close()
}

// supervise starts PgBouncer again whenever it exits. It sends the result of the first start to started.
func (p *Pool) supervise(ctx context.Context, started chan<- error) {
	var first sync.Once
	for ctx.Err() == nil {
		next := time.Now().Add(restartInterval)
		err := (&process{Pool: p}).serve(ctx, func() { first.Do(func() { started <- nil }) })
		first.Do(func() { started <- err; p.stop() })
		if ctx.Err() == nil {
			p.Log.Error("the pool has stopped; starting it again", "error", err)
			_ = osproc.Sleep(ctx, time.Until(next))
		}
	}
	first.Do(func() { started <- ctx.Err() })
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
