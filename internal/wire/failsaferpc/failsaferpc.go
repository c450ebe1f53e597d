// Package failsaferpc defines the messages that members exchange in failsafe mode, and sends the grant and vote requests
// (lease rules R12 and R13). Package rest serves them, and Patroni's POST /failsafe, which pgregent never sends.
package failsaferpc

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Version is the version of the grant and vote messages.
const Version = 1

// Request is the body of POST /pgregent/grant and POST /pgregent/vote, which pgregent members send to each other.
type Request struct {
	Version int    `json:"version"`
	Scope   string `json:"scope"`
	From    string `json:"from"`
	// To is the intended recipient. It prevents counting the response of another member that has taken over the
	// address.
	To      string  `json:"to"`
	Epoch   uint64  `json:"epoch"`
	Counter uint64  `json:"counter"`
	Nonce   string  `json:"nonce,omitempty"` // grant requests only
	TTL     float64 `json:"ttl,omitempty"`   // in seconds; optional in vote requests
}

// Response is the response to a grant or vote request.
type Response struct {
	Version int     `json:"version"`
	From    string  `json:"from"`
	Yes     bool    `json:"yes"`
	Why     string  `json:"why,omitempty"`
	Left    float64 `json:"left,omitempty"` // seconds
	// LSN is the member's received position. A leader without DCS access uses it to advance slots.
	LSN wal.LSN `json:"lsn,omitempty"`
}

// GrantResponse is a member's response to a failsafe grant request.
type GrantResponse struct {
	lease.VoterResponse
	LSN wal.LSN // the member's received position; 0 if not reported
}

// PatroniLeader is the body of POST /failsafe.
type PatroniLeader struct {
	Name    string            `json:"name"`
	ConnURL string            `json:"conn_url"`
	APIURL  string            `json:"api_url"`
	Slots   map[string]uint64 `json:"slots"`
}

// PatroniAcceptedBody is the exact response body that Patroni expects.
const PatroniAcceptedBody = "Accepted"

// Poster sends POST requests. *rest.Client implements it.
type Poster interface {
	// Post sends a JSON body and returns the response, regardless of its status code.
	Post(ctx context.Context, url string, body []byte) (text string, code int, err error)
}

// RequestGrant requests a failsafe grant from the member at apiURL. The fields Scope, From and To of q must be set.
func RequestGrant(ctx context.Context, p Poster, apiURL string, q Request, r lease.GrantRequest) (GrantResponse, error) {
	q.Epoch, q.Counter, q.Nonce, q.TTL = r.Stamp.Epoch, r.Stamp.Counter, r.Nonce, time.Duration(r.TTL).Seconds()
	return sendRequest(ctx, p, apiURL, "/pgregent/grant", q)
}

// RequestVote requests a vote from the member at apiURL. The fields Scope, From and To of q must be set.
func RequestVote(ctx context.Context, p Poster, apiURL string, q Request, r lease.VoteRequest) (lease.VoterResponse, error) {
	q.Epoch, q.Counter, q.TTL = r.Stamp.Epoch, r.Stamp.Counter, time.Duration(r.TTL).Seconds()
	a, err := sendRequest(ctx, p, apiURL, "/pgregent/vote", q)
	return a.VoterResponse, err
}

func sendRequest(ctx context.Context, p Poster, apiURL, path string, q Request) (GrantResponse, error) {
	q.Version = Version
	u, b, err := api.EncodeRequest(apiURL, path, q)
	if err != nil {
		return GrantResponse{}, err
	}
	text, code, err := p.Post(ctx, u, b)
	switch {
	case err != nil:
		return GrantResponse{}, err
	case code != http.StatusOK:
		return GrantResponse{}, fmt.Errorf("%s responded with status %d: %.200s", u, code, text)
	}
	var r Response
	if err := json.Unmarshal([]byte(text), &r); err != nil || r.Version != Version || r.From != q.To {
		return GrantResponse{}, fmt.Errorf("%s: the response is not from member %q: %.200s", u, q.To, text)
	}
	return GrantResponse{LSN: r.LSN, VoterResponse: lease.VoterResponse{Yes: r.Yes, Why: r.Why,
		Left: time.Duration(r.Left * float64(time.Second))}}, nil
}
