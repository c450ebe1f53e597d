package ops

import (
	"context"
	"net/url"
	"time"

	"github.com/pgregent/pgregent/internal/sys/hostcache"
)

// connectTimeout limits the connection attempt of SystemHost.IsListening.
const connectTimeout = 2 * time.Second

// SystemHost is the [Host] of a real machine.
type SystemHost struct{}

// Now implements [Host].
func (SystemHost) Now() time.Time { return time.Now() }

// Sleep implements [Host].
func (SystemHost) Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// IsListening implements [Host].
func (SystemHost) IsListening(ctx context.Context, address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	conn, err := (&hostcache.Dialer{Timeout: connectTimeout}).DialContext(ctx, "tcp", u.Host)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
