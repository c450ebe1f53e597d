package ha

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// peerClient calls the REST API of other members with the credentials and certificates of the latest configuration. It
// also keeps the previous credentials: during a password rotation, members that have not been reloaded still require
// them.
type peerClient struct {
	credentials atomic.Pointer[peerCredentials]
}

type peerCredentials struct {
	options  rest.ClientOptions
	client   *rest.Client
	previous *rest.Client // the client with the previous credentials, or nil
}

func newPeerClient(o rest.ClientOptions) *peerClient {
	p := &peerClient{}
	p.credentials.Store(&peerCredentials{options: o, client: rest.NewClient(o)})
	return p
}

// configure puts new options into effect. Calls must not overlap.
func (p *peerClient) configure(o rest.ClientOptions) {
	last := p.credentials.Load()
	next := &peerCredentials{options: o, client: rest.NewClient(o), previous: last.previous}
	if last.options.Username != o.Username || last.options.Password != o.Password {
		next.previous = last.client
	}
	p.credentials.Store(next)
}

// Status implements peers.Client.
func (p *peerClient) Status(ctx context.Context, apiURL string) (rest.Status, error) {
	return p.credentials.Load().client.Status(ctx, apiURL)
}

// ObservedDiagnostics fetches the diagnostics that a member's HA loop has already observed.
func (p *peerClient) ObservedDiagnostics(ctx context.Context, apiURL string) (rest.Diagnostics, error) {
	return p.credentials.Load().client.ObservedDiagnostics(ctx, apiURL)
}

// WatchHeartbeats receives a member's heartbeats until ctx is done or the stream ends.
func (p *peerClient) WatchHeartbeats(ctx context.Context, apiURL string, interval, overdueAfter time.Duration,
	notify func(onTime bool, silentFor time.Duration)) error {
	return p.credentials.Load().client.WatchHeartbeats(ctx, apiURL, interval, overdueAfter, notify)
}

// Comparison fetches the profile of a member's server and how it differs from the leader's.
func (p *peerClient) Comparison(ctx context.Context, apiURL string) (api.Comparison, error) {
	return p.credentials.Load().client.Comparison(ctx, apiURL)
}

// ReplicationProbes has a member test its replication connections, and returns the results.
func (p *peerClient) ReplicationProbes(ctx context.Context, apiURL string) (api.Probes, error) {
	return p.credentials.Load().client.ReplicationProbes(ctx, apiURL)
}

// Copies fetches the copies that a member has restored or is restoring.
func (p *peerClient) Copies(ctx context.Context, apiURL string) (api.Copies, error) {
	return p.credentials.Load().client.Copies(ctx, apiURL)
}

// OpenUpgradeStream fetches the catalogs of the upgrade with the given ID from a member.
func (p *peerClient) OpenUpgradeStream(ctx context.Context, apiURL, id string) (io.ReadCloser, error) {
	return p.credentials.Load().client.OpenUpgradeStream(ctx, apiURL, id)
}

// Events returns a member's recent events.
func (p *peerClient) Events(ctx context.Context, apiURL string, since time.Time, newest int) (eventlog.Lines, error) {
	return p.credentials.Load().client.Events(ctx, apiURL, since, newest)
}

// Post implements peers.Client. A request rejected with 401 had no effect, so it is retried with the previous credentials.
func (p *peerClient) Post(ctx context.Context, url string, body []byte) (text string, code int, err error) {
	current := p.credentials.Load()
	text, code, err = current.client.Post(ctx, url, body)
	if err == nil && code == http.StatusUnauthorized && current.previous != nil {
		return current.previous.Post(ctx, url, body)
	}
	return text, code, err
}

// RoundTrip implements http.RoundTripper like rest.Client. Like Post, it falls back on the previous credentials.
func (p *peerClient) RoundTrip(req *http.Request) (*http.Response, error) {
	current := p.credentials.Load()
	res, err := current.client.RoundTrip(req)
	if err == nil && res.StatusCode == http.StatusUnauthorized && current.previous != nil {
		_ = res.Body.Close()
		return current.previous.RoundTrip(req)
	}
	return res, err
}
