package bouncer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// FastLoginRetrySQL makes a pooler retry a failed server login promptly. By default all its clients wait for 15 s.
const FastLoginRetrySQL = "SET server_login_retry = '0.1'"

// Pause holds the two console connections needed to pause one pooler: PAUSE blocks its connection until all
// transactions have finished.
type Pause struct{ pauseConn, monitorConn *Console }

// Prepare connects unless p is connected, runs the commands, and waits until the pooler has no server login in progress. PAUSE
// would abort such a login, which counts as a failure and makes the pooler reject clients until another login succeeds.
// The caller must close p, also after an error.
func (p *Pause) Prepare(ctx context.Context, config *pgconn.Config, commands ...string) error {
	until := time.Now().Add(ResponseTimeout)
	err := p.Connect(ctx, config, ResponseTimeout)
	for _, command := range append([]string{FastLoginRetrySQL}, commands...) {
		if err == nil {
			_, err = p.monitorConn.Query(command, time.Until(until))
		}
	}
	if err == nil {
		err = p.monitorConn.awaitLogins(until)
	}
	if err != nil {
		return fmt.Errorf("cannot be paused, so its clients may notice the demotion: %w", err)
	}
	return nil
}

// Connect opens the connections that p lacks. Calling it ahead of Prepare saves two logins, which are slow on a busy pooler.
func (p *Pause) Connect(ctx context.Context, config *pgconn.Config, timeout time.Duration) (err error) {
	until := time.Now().Add(timeout)
	if p.pauseConn == nil {
		p.pauseConn, err = Open(ctx, config, timeout)
	}
	if p.monitorConn == nil && err == nil {
		p.monitorConn, err = Open(ctx, config, time.Until(until))
	}
	return err
}

// pollInterval is how long to wait for PAUSE to complete before checking what it is waiting for.
const pollInterval = 20 * time.Millisecond

// Begin sends PAUSE and waits for transactions to finish. Even after an error the clients stay paused until the
// pooler is resumed: the demotion aborts the unfinished transactions, and other clients are unaffected.
func (p *Pause) Begin(timeout time.Duration) error {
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
		switch t, err = p.monitorConn.countServerConns(ResponseTimeout); {
		case err != nil:
		case t.transactions+t.sessions == 0 && already:
			return nil
		case t.transactions == 0 && t.sessions > 0:
			return fmt.Errorf("%d sessions will be disconnected: their pool_mode is session, so they keep their server connections", t.sessions)
		case time.Since(began) >= timeout:
			return fmt.Errorf("transactions that did not finish within %v will be aborted: %d", timeout, t.transactions)
		}
	}
	return unresponsiveError(err)
}

// Console returns an open session with which to resume the pooler, or nil if p is not connected.
func (p *Pause) Console() *Console { return p.monitorConn }

func unresponsiveError(err error) error {
	return fmt.Errorf("stopped responding, so its clients may notice the demotion: %w", err)
}

// Close closes the connections. It does not resume the pooler.
func (p *Pause) Close() {
	for _, c := range []*Console{p.pauseConn, p.monitorConn} {
		if c != nil {
			c.Close()
		}
	}
}
