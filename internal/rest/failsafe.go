package rest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/failsaferpc"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Voter is a node's side of the failsafe protocol. Its methods do not wait for the HA loop, which may be blocked by a
// DCS outage. Grants and votes are persisted before they are returned.
type Voter interface {
	// Grant handles a failsafe grant request from a lease holder that cannot reach the DCS.
	Grant(q lease.GrantRequest) lease.VoterResponse
	// Vote handles a vote request from a candidate for the lease.
	Vote(q lease.VoteRequest) lease.VoterResponse
	// Promise handles a lease holder's request for a promise not to replace it for the duration d.
	Promise(stamp lease.Stamp, d time.Duration) bool
	// AcceptPatroniFailsafe handles POST /failsafe from a Patroni leader that cannot reach the DCS. It returns the node's
	// WAL position, or 0 if that is unknown.
	AcceptPatroniFailsafe(leader string) (wal.LSN, error)
}

// maxNameLength limits the length of the names in a request.
const maxNameLength = 512

// parseFailsafeRequest parses a request strictly: it must be a single object with a known version, only known fields,
// and values in range.
func parseFailsafeRequest(b []byte, isGrant bool) (failsaferpc.Request, error) {
	var q failsaferpc.Request
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&q); err != nil {
		return q, fmt.Errorf("invalid failsafe request: %w", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return q, errors.New("unexpected data after the request body")
	}
	switch {
	case q.Version != failsaferpc.Version:
		return q, fmt.Errorf("version: unsupported protocol version %d, expected %d; run compatible pgregent versions on all members",
			q.Version, failsaferpc.Version)
	case q.Scope == "" || q.From == "" || q.To == "" || len(q.Scope)+len(q.From)+len(q.To)+len(q.Nonce) > maxNameLength:
		return q, fmt.Errorf("scope, from, to: required, and limited to %d bytes in total", maxNameLength)
	case isGrant && q.Epoch == 0: // a candidate may know no record; voters then report theirs (rule R4d)
		return q, errors.New("epoch: required")
	case isGrant && q.Nonce == "":
		return q, errors.New("nonce: required")
	case (isGrant || q.TTL != 0) && !(q.TTL > 0 && q.TTL <= lease.MaxTTL.Seconds()):
		return q, fmt.Errorf("ttl: %v is not between 0 and %v seconds", q.TTL, lease.MaxTTL.Seconds())
	}
	return q, nil
}

// postGrantOrVote handles POST /pgregent/grant and POST /pgregent/vote. It responds with 200 and a yes or no, 400 for
// a malformed request, or 409 for a request addressed to another member.
func (a *API) postGrantOrVote(x *exchange) *textResponse {
	isGrant := x.req.URL.Path == "/pgregent/grant"
	if !isGrant && x.req.URL.Path != "/pgregent/vote" {
		return &textResponse{http.StatusNotFound, "unknown endpoint"}
	}
	b, rejection := x.readBody(false)
	if rejection != nil {
		return rejection
	}
	v, rejection := evaluateFailsafeRequest(a.node, x.report, isGrant, b)
	if rejection != nil {
		return rejection
	}
	x.settings.Log.Debug("handled failsafe request", "path", x.req.URL.Path, "body", string(b), "granted", v.Yes,
		"reason", v.Why)
	return x.writeJSON(v)
}

// evaluateFailsafeRequest validates a request and passes it to the node.
func evaluateFailsafeRequest(n Voter, r *Report, isGrant bool, body []byte) (failsaferpc.Response, *textResponse) {
	q, err := parseFailsafeRequest(body, isGrant)
	if err != nil {
		return failsaferpc.Response{}, badRequest("%v", err)
	}
	if q.Scope != r.Scope || q.To != r.Name {
		return failsaferpc.Response{}, &textResponse{http.StatusConflict,
			fmt.Sprintf("request reached member %q of cluster %q; correct restapi.connect_address of %q", r.Name, r.Scope, q.To)}
	}
	stamp := lease.Stamp{Epoch: q.Epoch, Counter: q.Counter}
	ttl := lease.Seconds(math.Ceil(q.TTL * float64(time.Second)))
	var v lease.VoterResponse
	if isGrant {
		v = n.Grant(lease.GrantRequest{Holder: q.From, Nonce: q.Nonce, Stamp: stamp, TTL: ttl})
	} else {
		v = n.Vote(lease.VoteRequest{Candidate: q.From, Stamp: stamp, TTL: ttl})
	}
	return failsaferpc.Response{Version: failsaferpc.Version, From: r.Name, Yes: v.Yes, Why: v.Why, Left: v.Left.Seconds(),
		LSN: r.Server.Position().LSN}, nil
}

// HandleFailsafeRequest returns the response to POST /pgregent/grant, or to POST /pgregent/vote if isGrant is false,
// without using HTTP.
func HandleFailsafeRequest(n Voter, r *Report, isGrant bool, body []byte) (text string, code int) {
	v, rejection := evaluateFailsafeRequest(n, r, isGrant, body)
	if rejection != nil {
		return rejection.text, rejection.code
	}
	b, err := json.Marshal(v)
	if err != nil {
		return err.Error(), http.StatusInternalServerError
	}
	return string(b), http.StatusOK
}

// postFailsafe handles POST /failsafe from a Patroni leader during a DCS outage. Unknown fields are ignored, because a
// future Patroni may send more and a rejection would demote its primary.
func (a *API) postFailsafe(x *exchange) *textResponse {
	m, rejection := x.readJSONObject(false)
	if rejection != nil {
		return rejection
	}
	for _, key := range []string{"name", "conn_url", "api_url"} {
		if s, ok := m[key].(string); !ok || s == "" || len(s) > maxNameLength {
			return badRequest("%s: must be a string", key)
		}
	}
	lsn, err := a.node.AcceptPatroniFailsafe(m["name"].(string))
	switch {
	case errors.Is(err, api.ErrFailsafeOff):
		return &textResponse{http.StatusBadGateway, err.Error()}
	case err != nil:
		return &textResponse{http.StatusInternalServerError, err.Error()}
	case lsn != 0:
		x.w.Header().Set("lsn", strconv.FormatUint(uint64(lsn), 10))
	}
	return &textResponse{http.StatusOK, failsaferpc.PatroniAcceptedBody}
}
