//go:build linux

package embeddeddcs

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"time"
)

// isListening reports whether the host and port of a URL accept a connection. Unlike a request, this also detects a
// process that is stalled or waits for a quorum.
func isListening(ctx context.Context, address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	conn, err := (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, "tcp", u.Host)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// retry calls f until it returns nil. After the timeout it returns the last error.
func retry(ctx context.Context, timeout time.Duration, f func() error) error {
	expired := time.After(timeout)
	for {
		err := f()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-expired:
			return fmt.Errorf("timed out after %v: %w", timeout, err)
		case <-time.After(250 * time.Millisecond):
		}
	}
}
