package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	neturl "net/url"
	"strconv"
	"time"

	"github.com/pgregent/pgregent/internal/wire/topology"
)

// Waits between attempts to connect to a member.
const (
	minReconnectBackoff = 20 * time.Millisecond
	maxReconnectBackoff = 400 * time.Millisecond
	// slowReconnectBackoff replaces the maximum for a member that refuses the proxy or is no longer listed.
	slowReconnectBackoff = 5 * time.Second
)

// streamWarningDelay is how long a stream must have been lost to be logged. An agent that restarts or reloads is back sooner.
const streamWarningDelay = 2 * time.Second

// uninformedWarningDelay is the same for the loss of all streams. It allows for one attempt to reach each member.
const uninformedWarningDelay = 2 * topology.StallTimeout

// checkInDelay is how long a new primary goes unreported, so that the TLS handshakes do not compete with the reconnecting clients.
const checkInDelay = 500 * time.Millisecond

var errStreamStalled = fmt.Errorf("the member has not responded for %v", topology.StallTimeout)

// follow keeps a stream open to the member at url, until ctx is done or the member is forgotten.
func (w *Watcher) follow(ctx context.Context, url string) {
	backoff, respondedAt := minReconnectBackoff, time.Now()
	var logged error
	for {
		hasResponded := false
		err := w.stream(ctx, url, func(s topology.Snapshot) error {
			if err := w.receive(ctx, url, s); err != nil {
				return err
			}
			if logged != nil {
				w.log.Info("receiving the topology from a member again", "member", s.Self.Name, "url", url)
			}
			logged, hasResponded = nil, true
			return nil
		})
		if hasResponded {
			backoff, respondedAt = minReconnectBackoff, time.Now()
		}
		isListed, retry := w.lose(ctx, url, err)
		if !retry {
			return
		}
		isNews := logged == nil || isRefusal(err) && !isRefusal(logged)
		if isNews && isListed && time.Since(respondedAt) >= streamWarningDelay {
			w.log.Warn("cannot receive the topology from a member", "url", url, "error", err)
			logged = err
		}
		if isListed {
			w.warnIfUninformed()
		}
		wait := time.After(backoff)
		if causeOf(err) == causeCredentials {
			w.pollHealth(ctx, url, backoff)
		}
		select {
		case <-ctx.Done():
			return
		case <-wait:
		}
		limit := maxReconnectBackoff
		if !isListed || isRefusal(err) {
			limit = slowReconnectBackoff
		}
		backoff = min(2*backoff, limit)
	}
}

// stream passes the snapshots of one stream to receive, and returns the error that ends it.
func (w *Watcher) stream(ctx context.Context, url string, receive func(topology.Snapshot) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(topology.StallTimeout, func() { cancel(errStreamStalled) })
	defer stall.Stop()
	current, _ := w.Topology()
	body, err := w.client.get(ctx, url, w.describeSelf(current.Primary.Name), topology.ContentType)
	if err == nil {
		w.running.Go(func() { w.keepCheckingIn(ctx, url, current.Primary.Name) })
		defer func() { _ = body.Close() }()
		err = topology.ReadStream(stallResettingReader{body, stall}, receive)
	}
	if cause := context.Cause(ctx); errors.Is(cause, errStreamStalled) {
		return cause
	}
	return err
}

// keepCheckingIn tells the member at url where this proxy points, until ctx is done. reported is the primary that the member
// has been told. No route depends on it.
func (w *Watcher) keepCheckingIn(ctx context.Context, url, reported string) {
	due := time.NewTimer(topology.CheckInInterval)
	defer due.Stop()
	isHastened := false
	for {
		current, changed := w.Topology()
		if current.Primary.Name != reported && !isHastened {
			due.Reset(checkInDelay)
			isHastened = true
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-due.C:
			if primary, err := w.checkIn(ctx, url, ""); err == nil {
				reported = primary
			}
			due.Reset(topology.CheckInInterval)
			isHastened = false
		}
	}
}

// checkIn sends one description of this proxy to the member at url, and returns the primary that it has named. pausedFor is the announcement
// to acknowledge, or empty.
func (w *Watcher) checkIn(ctx context.Context, url, pausedFor string) (primary string, err error) {
	ctx, cancel := context.WithTimeout(ctx, topology.StallTimeout)
	defer cancel()
	current, _ := w.Topology()
	query := w.describeSelf(current.Primary.Name)
	query.Set(topology.ParamPaused, pausedFor)
	query.Set(topology.ParamUnmoved, strconv.FormatInt(w.unmoved.Load(), 10))
	body, err := w.client.get(ctx, url, query, "application/json")
	if err != nil {
		return "", err
	}
	return current.Primary.Name, body.Close()
}

func (w *Watcher) describeSelf(primary string) neturl.Values {
	query := neturl.Values{topology.ParamID: {w.id}, topology.ParamName: {w.name}, topology.ParamPrimary: {primary}}
	if w.hasPool {
		query.Set(topology.ParamPool, "true")
	}
	return query
}

// stallResettingReader restarts a timer before each read.
type stallResettingReader struct {
	io.Reader
	stall *time.Timer
}

func (r stallResettingReader) Read(p []byte) (int, error) {
	r.stall.Reset(topology.StallTimeout)
	return r.Reader.Read(p)
}
