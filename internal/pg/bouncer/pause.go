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

// Prepare connects, and waits until the pooler has no server login in progress. PAUSE would abort such a login, which counts as a
// failure and makes the pooler reject clients until another login succeeds. The caller must close p, also after an error.
func (p *Pause) Prepare(ctx context.Context, config *pgconn.Config) (err error) {
	until := time.Now().Add(ResponseTimeout)
	if p.pauseConn, err = Open(ctx, config, ResponseTimeout); err == nil {
		p.monitorConn, err = Open(ctx, config, time.Until(until))
	}
	if err == nil {
		_, err = p.monitorConn.Query(FastLoginRetrySQL, time.Until(until))
	}
	if err == nil {
		err = p.monitorConn.awaitLogins(until)
	}
	if err != nil {
		return fmt.Errorf("cannot be paused, so its clients may notice the demotion: %w", err)
	}
	return nil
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
