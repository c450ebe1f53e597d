package rest

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/security/certrules"
	"github.com/pgregent/pgregent/internal/sys/hostcache"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
	"github.com/pgregent/pgregent/internal/wire/signature"
)

// Client sends requests to other members. It reuses connections, so that a request during an election takes one round
// trip.
type Client struct {
	sender *atomic.Pointer[sender]
	// lifetime, if not nil, limits all requests.
	lifetime context.Context
}

// sender is a Client's transport and credentials. A request uses one sender throughout.
type sender struct {
	http    http.Client
	options ClientOptions
	// previous, if not nil, has the previous credentials. During a password rotation, members that have not been
	// reloaded still require them.
	previous *sender
	// signingKey, if not nil, stands in for options.SigningKey.
	signingKey func() string
}

// maxResponseSize limits the size of a response body.
const maxResponseSize = 1 << 20

// NewClient returns a client that is safe for concurrent use.
func NewClient(o ClientOptions) *Client {
	c := &Client{sender: new(atomic.Pointer[sender])}
	c.sender.Store(newSender(o))
	return c
}

// SignWith makes the client sign its requests with the key that the function returns at the time. Call it before the first request.
func (c *Client) SignWith(key func() string) { c.sender.Load().signingKey = key }

// Configure puts new options into effect for later requests. Calls must not overlap.
func (c *Client) Configure(o ClientOptions) {
	last, next := c.sender.Load(), newSender(o)
	next.previous, next.signingKey = last.previous, last.signingKey
	if last.options.Username != o.Username || last.options.Password != o.Password {
		next.previous = &sender{http: last.http, options: last.options}
	}
	c.sender.Store(next)
}

func newSender(o ClientOptions) *sender {
	if o.Transport != nil {
		return &sender{options: o, http: http.Client{Transport: o.Transport, CheckRedirect: noRedirect}}
	}
	// Some requests may take hours. The probes end one within 15 seconds if the member's machine has failed.
	dialer := &hostcache.Dialer{Timeout: 500 * time.Millisecond,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: time.Second, Count: 5}}
	return &sender{options: o, http: http.Client{Transport: &http.Transport{
		TLSClientConfig:     certrules.RefusingWitnesses(o.TLS),
		DialContext:         dialer.DialContext,
		MaxIdleConnsPerHost: 2,
		IdleConnTimeout:     2 * time.Minute,
	}, CheckRedirect: noRedirect}}
}

// WithLifetime returns a copy of c whose requests are canceled when ctx is done. Later requests are not sent, and fail
// with the cause of ctx.
func (c *Client) WithLifetime(ctx context.Context) *Client {
	limited := *c
	limited.lifetime = ctx
	return &limited
}

// CloseIdleConnections closes the connections that no request is using.
func (c *Client) CloseIdleConnections() { c.sender.Load().http.CloseIdleConnections() }

// ResponseError is an unexpected response to a request.
type ResponseError struct {
	URL    string
	Code   int
	Text   string
	Result api.Result // as in Response
}

// Response is a member's response to a request.
type Response struct {
	Code   int
	Text   string
	Result api.Result // zero if the member sends none, as Patroni does

	signatureRejected bool
}

func (e *ResponseError) Error() string {
	return fmt.Sprintf("rest: %s: unexpected response: %d %s", e.URL, e.Code, truncate(e.Text))
}

// noRedirect keeps a client from following redirects. Members never redirect, and a redirect from https to http on the
// same host would carry the password along.
func noRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// Status fetches a member's status from its api_url, unmodified. Any HTTP status code is accepted if the body is a
// valid status.
func (c *Client) Status(ctx context.Context, apiURL string) (Status, error) {
	r, err := c.Send(ctx, http.MethodGet, apiURL, nil)
	body, code := r.Text, r.Code
	switch {
	case err != nil && IsTLSFailure(err):
		return Status{}, fmt.Errorf("%w: %w", api.ErrNoStatus, err)
	case err != nil:
		return Status{}, err
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return Status{}, fmt.Errorf("%w: it requires credentials with the role read (HTTP status %d: %s)", api.ErrNoStatus, code, truncate(body))
	}
	s, err := parseStatus([]byte(body))
	if err != nil && code < http.StatusInternalServerError { // a proxy returns 502 or similar for a node that is down
		return s, fmt.Errorf("%w: %w", api.ErrNoStatus, err)
	}
	s.SignatureRejected = r.signatureRejected
	return s, err
}

// IsTLSFailure reports whether a server was reached but the TLS handshake failed, or the request needs TLS and
// the server has none.
func IsTLSFailure(err error) bool {
	var untrusted *tls.CertificateVerificationError
	var noTLS tls.RecordHeaderError
	var refused *net.OpError
	return errors.As(err, &untrusted) || errors.As(err, &noTLS) || errors.Is(err, http.ErrSchemeMismatch) ||
		errors.Is(err, errNoTLS) || errors.As(err, &refused) && refused.Op == "remote error"
}

// Post sends a JSON body to url and returns the response body and status code. A request rejected with 401 had no effect,
// so it is retried with the credentials that Configure has replaced.
func (c *Client) Post(ctx context.Context, url string, body []byte) (text string, code int, err error) {
	s := c.sender.Load()
	r, err := c.send(ctx, s, http.MethodPost, url, body, maxResponseSize)
	if err == nil && r.Code == http.StatusUnauthorized && s.previous != nil {
		r, err = c.send(ctx, s.previous, http.MethodPost, url, body, maxResponseSize)
	}
	return r.Text, r.Code, err
}

// maxLargeResponseSize limits large responses. It exceeds the size of a node's event log.
const maxLargeResponseSize = 8 << 20

// Events fetches a member's events from since onward, oldest first. A zero since selects all events. If newest is
// positive, only that many of the latest are returned. Patroni members have no event log.
func (c *Client) Events(ctx context.Context, apiURL string, since time.Time, newest int) (eventlog.Lines, error) {
	query := url.Values{}
	if !since.IsZero() {
		query.Set("since", since.Format(time.RFC3339Nano))
	}
	if newest > 0 {
		query.Set("newest", strconv.Itoa(newest))
	}
	u, r, err := c.get(ctx, apiURL, "/events", "?"+query.Encode())
	if err != nil {
		return nil, err
	}
	all, err := parseEventArray(r.Text)
	if r.Code != http.StatusOK || err != nil {
		return nil, fmt.Errorf("rest: %s: unexpected response to events request: %d %s", u+"?"+query.Encode(), r.Code, truncate(r.Text))
	}
	return all, nil
}

// parseEventArray is the inverse of eventsToJSONArray. It puts each event on one line, regardless of how the array is
// formatted.
func parseEventArray(text string) (eventlog.Lines, error) {
	d, all := json.NewDecoder(strings.NewReader(text)), bytes.NewBuffer(make([]byte, 0, len(text)))
	if begin, err := d.Token(); err != nil || begin != json.Delim('[') {
		return nil, errors.Join(err, errors.New("expected a JSON array"))
	}
	for one := json.RawMessage(nil); d.More(); all.WriteByte('\n') {
		if err := errors.Join(d.Decode(&one), json.Compact(all, one)); err != nil {
			return nil, err
		}
	}
	_, err := d.Token()
	return all.Bytes(), err
}

// Send sends a request, with a JSON body unless body is nil, and returns the response.
func (c *Client) Send(ctx context.Context, method, url string, body []byte) (Response, error) {
	return c.send(ctx, c.sender.Load(), method, url, body, maxResponseSize)
}

// RoundTrip sends a request with the client's credentials, and returns the unread response. It takes the body from
// req.GetBody, so that the caller can repeat the request. Like Post, it falls back on the previous credentials.
func (c *Client) RoundTrip(req *http.Request) (*http.Response, error) {
	s := c.sender.Load()
	res, err := s.roundTrip(req)
	if err == nil && res.StatusCode == http.StatusUnauthorized && s.previous != nil {
		_ = res.Body.Close()
		return s.previous.roundTrip(req)
	}
	return res, err
}

func (s *sender) roundTrip(req *http.Request) (*http.Response, error) {
	var body []byte
	if req.GetBody != nil {
		r, err := req.GetBody()
		if err == nil {
			body, err = io.ReadAll(r)
		}
		if err != nil {
			return nil, err
		}
	}
	authenticated, _, err := s.newRequest(req.Context(), req.Method, req.URL.String(), body)
	if err != nil {
		return nil, err
	}
	maps.Copy(authenticated.Header, req.Header)
	return s.http.Transport.RoundTrip(authenticated)
}

// newRequest returns a request with the client's credentials. withheld reports that RequireTLS has kept them out.
func (s *sender) newRequest(ctx context.Context, method, url string, body []byte) (req *http.Request, withheld bool, err error) {
	req, err = http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, false, fmt.Errorf("rest: invalid api_url %q: %w", url, err)
	}
	if err := s.checkTransport(req); err != nil {
		return nil, false, err
	}
	lacksTLS := s.options.RequireTLS && req.URL.Scheme != "https"
	withheld = s.options.Username != "" && lacksTLS
	if s.options.Username != "" && !withheld {
		req.SetBasicAuth(s.options.Username, s.options.Password)
	}
	// A request with a password is signed too, because the receiver may not have been given that user yet.
	if key := s.options.SigningKey; !lacksTLS {
		if key == "" && s.signingKey != nil {
			key = s.signingKey()
		}
		signature.Sign(req, body, key)
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	return req, withheld, nil
}

func (c *Client) send(ctx context.Context, s *sender, method, url string, body []byte, limit int64) (r Response, err error) {
	if c.lifetime != nil {
		if err := context.Cause(c.lifetime); err != nil {
			return r, err
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		stop := context.AfterFunc(c.lifetime, cancel)
		defer stop()
	}
	req, withheld, err := s.newRequest(ctx, method, url, body)
	if err != nil {
		return r, err
	}
	return s.exchange(req, withheld, limit)
}

// exchange sends the result of newRequest, and refuses a response of more than limit bytes.
func (s *sender) exchange(req *http.Request, withheld bool, limit int64) (r Response, err error) {
	res, err := s.http.Do(req)
	if err != nil {
		return r, fmt.Errorf("rest: %w", err)
	}
	defer func() { _ = res.Body.Close() }()
	b, err := io.ReadAll(io.LimitReader(res.Body, limit+1))
	if int64(len(b)) > limit {
		err = fmt.Errorf("it exceeds the limit of %d MiB", limit>>20)
	}
	if err != nil {
		return r, fmt.Errorf("rest: read the response from %s: %w", req.URL, err)
	}
	r = Response{Code: res.StatusCode, Text: string(b), signatureRejected: res.Header.Get(signatureRejectedHeader) != ""}
	_ = json.Unmarshal([]byte(res.Header.Get(api.ResultHeader)), &r.Result) // Without it, the status code decides.
	if withheld && res.StatusCode == http.StatusUnauthorized {
		r.Text = "the password was not sent because the member does not use TLS; set restapi.certfile on it"
	}
	return r, nil
}

// get requests an endpoint whose response can be large. query is empty or begins with a question mark. It also returns the
// URL of the endpoint, for error messages.
func (c *Client) get(ctx context.Context, apiURL, path, query string) (u string, r Response, err error) {
	if u, err = api.EndpointURL(apiURL, path); err == nil {
		r, err = c.send(ctx, c.sender.Load(), http.MethodGet, u+query, nil, maxLargeResponseSize)
	}
	return u, r, err
}

// getJSON is like [Client.get], but decodes the response whatever its HTTP status is. Patroni serves an unknown path as a health
// check, so the caller must verify that the result has a field that identifies it. what names the result in an error, which
// wraps a [*ResponseError] if the response cannot be decoded.
func getJSON[T any](ctx context.Context, c *Client, apiURL, path, query, what string) (T, error) {
	var result, none T
	u, r, err := c.get(ctx, apiURL, path, query)
	if err == nil && json.Unmarshal([]byte(r.Text), &result) != nil {
		return none, &api.Refusal{Err: &ResponseError{URL: u, Code: r.Code, Text: r.Text},
			Text: fmt.Sprintf("rest: GET %s: cannot decode the response (HTTP status %d) as %s: %s", u, r.Code, what, truncate(r.Text))}
	}
	return result, err
}
