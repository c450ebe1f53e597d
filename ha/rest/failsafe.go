package rest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Voter is a node's side of the failsafe protocol. Its methods do not wait for the HA loop, which may be blocked by a
// DCS outage. Grants and votes are persisted before they are returned.
type Voter interface {
	// Promise handles a failsafe grant request from a lease holder that cannot reach the DCS.
	Promise(q lease.GrantRequest) lease.VoterResponse
	// Vote handles a vote request from a candidate for the lease.
	Vote(q lease.VoteRequest) lease.VoterResponse
	// Accept handles POST /failsafe from a Patroni leader that cannot reach the DCS. It returns the node's WAL
	// position, or 0 if that is unknown.
	Accept(leader string) (wal.LSN, error)
}

// Errors of Voter.Accept that correspond to a Patroni response.
var (
	ErrFailsafeOff = errors.New("failsafe mode is off")
	ErrPrimary     = errors.New("Running as a leader") // Patroni's message
)

// FailsafeRequest is the body of POST /pgregent/promise and POST /pgregent/vote, which pgregent members send to each other.
type FailsafeRequest struct {
	Version int    `json:"version"` // failsafeProtocolVersion
	Scope   string `json:"scope"`
	From    string `json:"from"`
	// To is the intended recipient. It prevents counting the response of another member that has taken over the
	// address.
	To      string  `json:"to"`
	Epoch   uint64  `json:"epoch"`
	Counter uint64  `json:"counter"`
	Nonce   string  `json:"nonce,omitempty"` // grant requests only
	TTL     float64 `json:"ttl,omitempty"`   // grant requests only; in seconds
}

// failsafeResponse is the response to a grant or vote request.
type failsafeResponse struct {
	Version int         `json:"version"`
	From    string      `json:"from"`
	Yes     bool        `json:"yes"`
	Why     string      `json:"why,omitempty"`
	Left    float64     `json:"left,omitempty"` // seconds
	Known   lease.Stamp `json:"known,omitzero"`
	// LSN is the member's received position. A leader without DCS access uses it to advance slots.
	LSN wal.LSN `json:"lsn,omitempty"`
}

// GrantResponse is a member's response to a failsafe grant request.
type GrantResponse struct {
	lease.VoterResponse
	LSN wal.LSN // the member's received position; 0 if not reported
}

const (
	failsafeProtocolVersion = 1
	maxName                 = 512
)

// parseFailsafeRequest parses a request strictly: it must be a single object with a known version, only known fields,
// and values in range.
func parseFailsafeRequest(b []byte, promise bool) (FailsafeRequest, error) {
	var q FailsafeRequest
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&q); err != nil {
		return q, fmt.Errorf("invalid failsafe request: %w", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return q, errors.New("unexpected data after the request body")
	}
	switch {
	case q.Version != failsafeProtocolVersion:
		return q, fmt.Errorf("version: unsupported protocol version %d, expected %d; run compatible pgregent versions on all members",
			q.Version, failsafeProtocolVersion)
	case q.Scope == "" || q.From == "" || q.To == "" || len(q.Scope)+len(q.From)+len(q.To)+len(q.Nonce) > maxName:
		return q, fmt.Errorf("scope, from, to: required, and limited to %d bytes in total", maxName)
	case promise && q.Epoch == 0: // a candidate may know no record; voters then report theirs (rule R4d)
		return q, errors.New("epoch: required")
	case promise && q.Nonce == "":
		return q, errors.New("nonce: required")
	case promise && !(q.TTL > 0 && q.TTL <= lease.MaxTTL.Seconds()):
		return q, fmt.Errorf("ttl: %v is not between 0 and %v seconds", q.TTL, lease.MaxTTL.Seconds())
	}
	return q, nil
}

// failsafeRequest handles POST /pgregent/promise and POST /pgregent/vote. It responds with 200 and a yes or no, 400 for
// a malformed request, or 409 for a request addressed to another member.
func (a *API) failsafeRequest(x *exchange) *textResponse {
	promise := x.req.URL.Path == "/pgregent/promise"
	if !promise && x.req.URL.Path != "/pgregent/vote" {
		return &textResponse{http.StatusNotFound, "unknown endpoint"}
	}
	b, rejection := x.readBody(false)
	if rejection != nil {
		return rejection
	}
	v, rejection := evaluateFailsafeRequest(a.node, x.report, promise, b)
	if rejection != nil {
		return rejection
	}
	x.settings.Log.Debug("handled failsafe request", "path", x.req.URL.Path, "body", string(b), "granted", v.Yes,
		"reason", v.Why)
	return x.json(v)
}

// evaluateFailsafeRequest validates a request and passes it to the node.
func evaluateFailsafeRequest(n Voter, r *Report, promise bool, body []byte) (failsafeResponse, *textResponse) {
	q, err := parseFailsafeRequest(body, promise)
	if err != nil {
		return failsafeResponse{}, badRequest("%v", err)
	}
	if q.Scope != r.Scope || q.To != r.Name {
		return failsafeResponse{}, &textResponse{http.StatusConflict,
			fmt.Sprintf("request reached member %q of cluster %q; correct restapi.connect_address of %q", r.Name, r.Scope, q.To)}
	}
	stamp := lease.Stamp{Epoch: q.Epoch, Counter: q.Counter}
	var v lease.VoterResponse
	if promise {
		ttl := time.Duration(math.Ceil(q.TTL * float64(time.Second)))
		v = n.Promise(lease.GrantRequest{Holder: q.From, Nonce: q.Nonce, Stamp: stamp, TTL: lease.Seconds(ttl)})
	} else {
		v = n.Vote(lease.VoteRequest{Taker: q.From, Stamp: stamp})
	}
	return failsafeResponse{Version: failsafeProtocolVersion, From: r.Name, Yes: v.Yes, Why: v.Why, Left: v.Left.Seconds(),
		Known: v.Known, LSN: r.Server.Position().LSN}, nil
}

// HandleFailsafeRequest returns the response to POST /pgregent/promise, or to POST /pgregent/vote if promise is false, without
// using HTTP.
func HandleFailsafeRequest(n Voter, r *Report, promise bool, body []byte) (text string, code int) {
	v, rejection := evaluateFailsafeRequest(n, r, promise, body)
	if rejection != nil {
		return rejection.text, rejection.code
	}
	b, err := json.Marshal(v)
	if err != nil {
		return err.Error(), http.StatusInternalServerError
	}
	return string(b), http.StatusOK
}

// failsafe handles POST /failsafe from a Patroni leader during a DCS outage. Unknown fields are ignored, because a
// future Patroni may send more and a rejection would demote its primary.
func (a *API) failsafe(x *exchange) *textResponse {
	m, rejection := x.object(false)
	if rejection != nil {
		return rejection
	}
	for _, key := range []string{"name", "conn_url", "api_url"} {
		if s, ok := m[key].(string); !ok || s == "" || len(s) > maxName {
			return badRequest("%s: must be a string", key)
		}
	}
	lsn, err := a.node.Accept(m["name"].(string))
	switch {
	case errors.Is(err, ErrFailsafeOff):
		return &textResponse{http.StatusBadGateway, err.Error()}
	case err != nil:
		return &textResponse{http.StatusInternalServerError, err.Error()}
	case lsn != 0:
		x.w.Header().Set("lsn", strconv.FormatUint(uint64(lsn), 10))
	}
	return &textResponse{http.StatusOK, accepted}
}

// accepted is the exact response body that Patroni expects.
const accepted = "Accepted"

// Poster sends POST requests. *Client implements it.
type Poster interface {
	// Post sends a JSON body and returns the response, regardless of its status code.
	Post(ctx context.Context, url string, body []byte) (text string, code int, err error)
}

// ErrNoVoter indicates that a member does not support grant and vote requests because it does not run pgregent.
var ErrNoVoter = errors.New("the member does not support failsafe grants and votes")

// RequestGrant requests a failsafe grant from the member at apiURL. The fields Scope, From and To of q must be set.
func RequestGrant(ctx context.Context, p Poster, apiURL string, q FailsafeRequest, r lease.GrantRequest) (GrantResponse, error) {
	q.Epoch, q.Counter, q.Nonce, q.TTL = r.Stamp.Epoch, r.Stamp.Counter, r.Nonce, time.Duration(r.TTL).Seconds()
	return sendFailsafeRequest(ctx, p, apiURL, "/pgregent/promise", q)
}

// RequestVote requests a vote from the member at apiURL. The fields Scope, From and To of q must be set.
func RequestVote(ctx context.Context, p Poster, apiURL string, q FailsafeRequest, r lease.VoteRequest) (lease.VoterResponse, error) {
	q.Epoch, q.Counter = r.Stamp.Epoch, r.Stamp.Counter
	a, err := sendFailsafeRequest(ctx, p, apiURL, "/pgregent/vote", q)
	return a.VoterResponse, err
}

func sendFailsafeRequest(ctx context.Context, p Poster, apiURL, path string, q FailsafeRequest) (GrantResponse, error) {
	q.Version = failsafeProtocolVersion
	b, err := json.Marshal(q)
	if err != nil {
		return GrantResponse{}, err
	}
	u, err := endpointURL(apiURL, path)
	if err != nil {
		return GrantResponse{}, err
	}
	text, code, err := p.Post(ctx, u, b)
	switch {
	case err != nil:
		return GrantResponse{}, err
	case code == http.StatusNotFound || code == http.StatusNotImplemented:
		return GrantResponse{}, ErrNoVoter
	case code != http.StatusOK:
		return GrantResponse{}, fmt.Errorf("rest: %s: %d %s", u, code, truncate(text))
	}
	var r failsafeResponse
	if err := json.Unmarshal([]byte(text), &r); err != nil || r.Version != failsafeProtocolVersion || r.From != q.To {
		return GrantResponse{}, fmt.Errorf("rest: %s: the response is not from member %q: %s", u, q.To, truncate(text))
	}
	return GrantResponse{LSN: r.LSN, VoterResponse: lease.VoterResponse{Yes: r.Yes, Why: r.Why, Known: r.Known,
		Left: time.Duration(r.Left * float64(time.Second))}}, nil
}

// RequestPatroniFailsafe sends POST /failsafe to a Patroni member. It returns an error unless the member accepts.
func RequestPatroniFailsafe(ctx context.Context, p Poster, apiURL string, leader PatroniLeader) error {
	b, err := json.Marshal(leader)
	if err != nil {
		return err
	}
	u, err := endpointURL(apiURL, "/failsafe")
	if err != nil {
		return err
	}
	text, code, err := p.Post(ctx, u, b)
	if err == nil && (code != http.StatusOK || text != accepted) {
		err = fmt.Errorf("rest: %s: %d %s", u, code, truncate(text))
	}
	return err
}

// PatroniLeader is the body of POST /failsafe.
type PatroniLeader struct {
	Name    string            `json:"name"`
	ConnURL string            `json:"conn_url"`
	APIURL  string            `json:"api_url"`
	Slots   map[string]uint64 `json:"slots"`
}

// endpointURL returns apiURL with its path replaced.
func endpointURL(apiURL, path string) (string, error) {
	u, err := url.Parse(apiURL)
	if err != nil || u.Host == "" {
		return "", fmt.Errorf("rest: api_url %q is not a URL", apiURL)
	}
	u.Path, u.RawPath, u.RawQuery, u.Fragment = path, "", "", ""
	return u.String(), nil
}

func truncate(s string) string {
	if len(s) > 200 {
		return s[:200] + "..."
	}
	return s
}
