package pgbouncer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// fastLoginRetrySQL makes a pooler retry a failed server login promptly. By default all its clients wait for 15 s.
const fastLoginRetrySQL = "SET server_login_retry = '0.1'"

// Pause pauses all poolers and waits until their transactions have finished or Options.DrainTimeout has passed. Use it
// as ha.Config.BeforeDemotion. The error names each pooler whose clients may notice the demotion, and the reason.
//
// Pause checks that every pooler responds before it pauses any, so an unresponsive pooler does not delay the clients of
// the others.
func (p *Poolers) Pause(ctx context.Context) error {
	attempts, errs := make([]pauseAttempt, len(p.poolers)), make([]error, len(p.poolers))
	p.forEach(func(i int, b *pooler) { attempts[i], errs[i] = b.connectAndAwaitServerLogins(ctx) })
	p.forEach(func(i int, b *pooler) {
		defer b.setPausing(false)
		defer attempts[i].close()
		if errs[i] == nil {
			errs[i] = attempts[i].pauseClients(p.drainTimeout)
		}
		if errs[i] != nil {
			errs[i] = fmt.Errorf("pgbouncer %s: %w", b.address(), errs[i])
		}
	})
	return errors.Join(errs...)
}

func (p *Poolers) forEach(f func(i int, b *pooler)) {
	var all sync.WaitGroup
	for i, b := range p.poolers {
		all.Go(func() { f(i, b) })
	}
	all.Wait()
}

// pauseAttempt holds the two console connections needed to pause one pooler: PAUSE blocks its connection until all
// transactions have finished.
type pauseAttempt struct{ pauseConn, monitorConn *console }

// connectAndAwaitServerLogins connects and waits until the pooler has no server login in progress. PAUSE would abort
// such a login, which counts as a failure and makes the pooler reject clients until another login succeeds.
func (b *pooler) connectAndAwaitServerLogins(ctx context.Context) (p pauseAttempt, err error) {
	b.setPausing(true)
	until := time.Now().Add(responseTimeout)
	if p.pauseConn, err = openConsole(ctx, b.consoleConfig, responseTimeout); err == nil {
		p.monitorConn, err = openConsole(ctx, b.consoleConfig, time.Until(until))
	}
	if err == nil {
		_, err = p.monitorConn.query(fastLoginRetrySQL, time.Until(until))
	}
	for err == nil {
		var t serverConnCounts
		if t, err = p.monitorConn.countServerConns(responseTimeout); t.logins == 0 || time.Now().After(until) {
			break
		}
		time.Sleep(time.Millisecond)
	}
	if err != nil {
		return p, fmt.Errorf("cannot be paused, so its clients may notice the demotion: %w", err)
	}
	return p, nil
}

// setPausing records that a pause attempt has started or finished.
func (b *pooler) setPausing(pausing bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pausing, b.pausedAt = pausing, time.Now()
}

// pollInterval is how long to wait for PAUSE to complete before checking what it is waiting for.
const pollInterval = 20 * time.Millisecond

// pauseClients sends PAUSE and waits for transactions to finish. Even after an error the clients stay paused until the
// next primary resumes them: the demotion aborts the unfinished transactions, and other clients are unaffected.
func (p pauseAttempt) pauseClients(timeout time.Duration) error {
	began := time.Now()
	err := p.pauseConn.send("PAUSE")
	for already := false; err == nil; {
		switch _, err = p.pauseConn.receive(pollInterval); {
		case err == nil:
			return nil
		case strings.Contains(err.Error(), "already"): // paused by another client, whose PAUSE may still be waiting
			already = true
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return unresponsiveError(err)
		}
		var t serverConnCounts
		switch t, err = p.monitorConn.countServerConns(responseTimeout); {
		case err != nil:
		case t.transactions+t.sessions == 0 && already:
			return nil
		case t.transactions == 0 && t.sessions > 0:
			return fmt.Errorf("%d sessions will be disconnected: their pool_mode is session, so they keep their server connections", t.sessions)
		case time.Since(began) >= timeout:
			return fmt.Errorf("%d transactions did not finish within %v and will be aborted", t.transactions, timeout)
		}
	}
	return unresponsiveError(err)
}

func unresponsiveError(err error) error {
	return fmt.Errorf("stopped responding, so its clients may notice the demotion: %w", err)
}

func (p pauseAttempt) close() {
	for _, c := range []*console{p.pauseConn, p.monitorConn} {
		if c != nil {
			c.close()
		}
	}
}
