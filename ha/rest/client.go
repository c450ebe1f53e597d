package rest

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/events"
)

// ClientOptions are how members are asked. The zero value asks without credentials and verifies no certificate, as
// Patroni members do among themselves (reference section 2.10).
type ClientOptions struct {
	Username, Password string
	// TLS is used for https URLs; nil does not verify the server's certificate.
	TLS *tls.Config
	// RequireTLS withholds the password from http URLs. Set it if the members serve TLS: their URLs come from the DCS,
	// and one that says http would otherwise receive the password in clear text.
	RequireTLS bool
}

// Client asks other members. It keeps connections, so that a question in an election costs one round trip.
type Client struct {
	http http.Client
	o    ClientOptions
}

// maxBody bounds what is read of an answer.
const maxBody = 1 << 20

// NewClient returns a client. It may be used from any goroutine.
func NewClient(o ClientOptions) *Client {
	t := o.TLS
	if t == nil {
		t = &tls.Config{InsecureSkipVerify: true} //nolint:gosec // reference section 2.10: members do not verify each other unless ctl.cacert is set
	}
	return &Client{o: o, http: http.Client{Transport: &http.Transport{
		TLSClientConfig:     t,
		DialContext:         (&net.Dialer{Timeout: 500 * time.Millisecond}).DialContext,
		MaxIdleConnsPerHost: 2,
		IdleConnTimeout:     2 * time.Minute,
	}, CheckRedirect: noRedirect}}
}

// noRedirect keeps a client from following redirects. Members never redirect, and a redirect from https to http on the
// same host would carry the password along.
func noRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// ErrNoStatus is in the error of Client.Status when somebody is there, but does not tell its status: it turns our
// password or certificate away, we do not trust its own, or it is something else altogether.
var ErrNoStatus = errors.New("it answers without its status")

// Status asks one member for its status, at its api_url verbatim (reference section 1.4). Any HTTP status will do, as
// long as the body is a status.
func (c *Client) Status(ctx context.Context, apiURL string) (Status, error) {
	body, code, err := c.Do(ctx, http.MethodGet, apiURL, nil)
	switch {
	case err != nil && metTLS(err):
		return Status{}, fmt.Errorf("%w: %w", ErrNoStatus, err)
	case err != nil:
		return Status{}, err
	}
	s, err := parseStatus([]byte(body))
	if err != nil && code < http.StatusInternalServerError { // a proxy says 502 and the like of a node that is gone
		return s, fmt.Errorf("%w: %w", ErrNoStatus, err)
	}
	return s, err
}

// metTLS reports whether a server was there, and that the two could not agree on a connection.
func metTLS(err error) bool {
	var untrusted *tls.CertificateVerificationError
	var noTLS tls.RecordHeaderError
	var refused *net.OpError
	return errors.As(err, &untrusted) || errors.As(err, &noTLS) || errors.Is(err, http.ErrSchemeMismatch) ||
		errors.As(err, &refused) && refused.Op == "remote error"
}

// Post sends a JSON body to a URL and returns the answer's text and status code.
func (c *Client) Post(ctx context.Context, url string, body []byte) (text string, code int, err error) {
	return c.Do(ctx, http.MethodPost, url, body)
}

// maxEvents is more than a node remembers.
const maxEvents = 8 << 20

// Events asks one member, by its api_url, for what it remembers from a time on, oldest first; zero: everything. Of more
// than newest events only the last ones are told; 0: all. A Patroni member remembers nothing.
func (c *Client) Events(ctx context.Context, apiURL string, since time.Time, newest int) (events.Lines, error) {
	u, err := at(apiURL, "/events")
	if err != nil {
		return nil, err
	}
	query := url.Values{}
	if !since.IsZero() {
		query.Set("since", since.Format(time.RFC3339Nano))
	}
	if newest > 0 {
		query.Set("newest", strconv.Itoa(newest))
	}
	u += "?" + query.Encode()
	text, code, err := c.do(ctx, http.MethodGet, u, nil, maxEvents)
	if err != nil {
		return nil, err
	}
	all, err := unlisted(text)
	if code != http.StatusOK || err != nil {
		return nil, fmt.Errorf("rest: %s: no events, but %d %s", u, code, short(text))
	}
	return all, nil
}

// unlisted is list undone: by whoever it was written, each event is on a line.
func unlisted(text string) (events.Lines, error) {
	d, all := json.NewDecoder(strings.NewReader(text)), bytes.NewBuffer(make([]byte, 0, len(text)))
	if begin, err := d.Token(); err != nil || begin != json.Delim('[') {
		return nil, errors.Join(err, errors.New("it is no list"))
	}
	for one := json.RawMessage(nil); d.More(); all.WriteByte('\n') {
		if err := errors.Join(d.Decode(&one), json.Compact(all, one)); err != nil {
			return nil, err
		}
	}
	_, err := d.Token()
	return all.Bytes(), err
}

// Overview asks one member, by its api_url, how the cluster is: also while the store does not answer. A Patroni member
// cannot tell.
func (c *Client) Overview(ctx context.Context, apiURL string) (o Overview, err error) {
	u, err := at(apiURL, "/overview")
	if err != nil {
		return o, err
	}
	text, code, err := c.do(ctx, http.MethodGet, u, nil, maxEvents)
	if err == nil && (code != http.StatusOK || json.Unmarshal([]byte(text), &o) != nil) {
		err = fmt.Errorf("rest: %s: no overview, but %d %s", u, code, short(text))
	}
	return o, err
}

// Do makes any other request, with a JSON body unless that is nil, and returns the answer's text and status code.
func (c *Client) Do(ctx context.Context, method, url string, body []byte) (text string, code int, err error) {
	return c.do(ctx, method, url, body, maxBody)
}

func (c *Client) do(ctx context.Context, method, url string, body []byte,
	most int64) (text string, code int, err error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return "", 0, fmt.Errorf("rest: api_url %q: %w", url, err)
	}
	withheld := c.o.Username != "" && c.o.RequireTLS && req.URL.Scheme != "https"
	if c.o.Username != "" && !withheld {
		req.SetBasicAuth(c.o.Username, c.o.Password)
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	res, err := c.http.Do(req)
	if err != nil {
		return "", 0, fmt.Errorf("rest: %w", err)
	}
	defer func() { _ = res.Body.Close() }()
	b, err := io.ReadAll(io.LimitReader(res.Body, most))
	if err != nil {
		return "", 0, fmt.Errorf("rest: %s: %w", url, err)
	}
	if withheld && res.StatusCode == http.StatusUnauthorized {
		return "the password was not sent because the member does not use TLS; set restapi.certfile on it", res.StatusCode, nil
	}
	return string(b), res.StatusCode, nil
}
