// Package promise defines the request by which a lease holder asks a synchronous standby for a promise (lease rule R18).
//
// Both the request and the response are signed with the holder's nonce, which only those know who can read the DCS. The guard can
// therefore ask too, although it has no credentials and no certificates.
package promise

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/internal/core/lease"
)

// Path is the endpoint of the REST API.
const Path = "/promise"

// MaxSize limits a request and a response, in bytes.
const MaxSize = 2048

// Request is the body of a request.
type Request struct {
	To       string        `json:"to"` // the member that is asked
	Epoch    uint64        `json:"epoch"`
	Counter  uint64        `json:"counter"`
	Duration time.Duration `json:"duration"` // in nanoseconds
	// SentAt is the time on the sender's clock. It keeps an earlier response from fitting a later request.
	SentAt    time.Duration `json:"sent_at"`
	Signature string        `json:"signature"`
}

// Response is the body of a response.
type Response struct {
	Signature string `json:"signature,omitempty"` // empty if the member refuses
}

func (q Request) sign(nonce, purpose string) string {
	mac := hmac.New(sha256.New, []byte(nonce))
	_, _ = fmt.Fprintf(mac, "%s %d %d %d %d %s", purpose, q.Epoch, q.Counter, q.Duration, q.SentAt, q.To)
	return hex.EncodeToString(mac.Sum(nil))
}

func (q Request) isSignature(signature, nonce, purpose string) bool {
	return nonce != "" && hmac.Equal([]byte(signature), []byte(q.sign(nonce, purpose)))
}

// IsAuthentic reports whether the holder with that nonce has sent q to the member named self.
func (q Request) IsAuthentic(self, nonce string) bool {
	return q.To == self && q.isSignature(q.Signature, nonce, "request")
}

// Errors of Ask.
var (
	ErrRefused     = errors.New("the member has refused the promise")
	ErrUnsupported = errors.New("the member's REST API rejects the request")
)

// PostFunc sends a JSON body and returns the response, regardless of its status code.
type PostFunc func(ctx context.Context, url string, body []byte) (text string, code int, err error)

// Ask sends q to the endpoint at url, and returns the time until which the promise lets the holder serve.
func Ask(ctx context.Context, post PostFunc, url, nonce string, q Request) (until time.Duration, err error) {
	q.Signature = q.sign(nonce, "request")
	body, err := json.Marshal(q)
	if err != nil {
		return 0, err
	}
	text, code, err := post(ctx, url, body)
	if err != nil {
		return 0, err
	}
	var r Response
	if code != http.StatusOK || json.Unmarshal([]byte(text), &r) != nil {
		return 0, fmt.Errorf("%w with status %d", ErrUnsupported, code)
	}
	if !q.isSignature(r.Signature, nonce, "response") {
		return 0, ErrRefused
	}
	return q.SentAt + lease.PromiseValidity(q.Duration), nil
}

// Respond returns the response of the member named self, which knows the holder by nonce. It calls promise only for a request from
// that holder.
func Respond(body []byte, self, nonce string, promise func(lease.Stamp, time.Duration) bool) (Response, error) {
	var q Request
	if err := json.Unmarshal(body, &q); err != nil {
		return Response{}, fmt.Errorf("invalid request for a promise: %w", err)
	}
	if !q.IsAuthentic(self, nonce) || !promise(lease.Stamp{Epoch: q.Epoch, Counter: q.Counter}, q.Duration) {
		return Response{}, nil
	}
	return Response{Signature: q.sign(nonce, "response")}, nil
}
