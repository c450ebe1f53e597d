//make:ci

package consul

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

func TestClassify(t *testing.T) {
	statusError := func(code int, body string) error { return api.StatusError{Code: code, Body: body} }
	for _, c := range []struct {
		name   string
		err    error
		sent   bool
		status int
		want   hedged.Verdict
		kind   error // that the error must have; nil for any
		words  string
	}{
		{name: "done", sent: true, status: 200, want: hedged.Done},
		{name: "conflict", err: fmt.Errorf("%w: x", dcs.ErrConflict), sent: true, status: 409, want: hedged.Refused,
			kind: dcs.ErrConflict},
		{name: "session lost", err: dcs.ErrSessionLost, sent: true, status: 404, want: hedged.Refused,
			kind: dcs.ErrSessionLost},
		{name: "lock delay", err: retryableErrorf("lock delay"), sent: true, status: 409, want: hedged.Failed},
		{name: "connection refused", err: &net.OpError{Op: "dial", Err: errors.New("connection refused")},
			want: hedged.Failed},
		{name: "deadline before sending", err: context.DeadlineExceeded, want: hedged.Failed},
		{name: "untrusted certificate", err: &tls.CertificateVerificationError{Err: errors.New("x")},
			want: hedged.Misconfigured, words: "cacert"},
		{name: "server without TLS", err: tls.RecordHeaderError{Msg: "x"}, want: hedged.Misconfigured, words: "use http"},
		{name: "client certificate refused", err: &net.OpError{Op: "remote error", Err: tls.AlertError(42)}, sent: true,
			want: hedged.Misconfigured, words: "cert and key"},
		{name: "deadline after sending", err: context.DeadlineExceeded, sent: true, want: hedged.Unknown},
		{name: "reset after sending", err: io.ErrUnexpectedEOF, sent: true, want: hedged.Unknown},
		{name: "truncated reply", err: io.ErrUnexpectedEOF, sent: true, status: 200, want: hedged.Unknown},
		{name: "truncated rollback", err: io.ErrUnexpectedEOF, sent: true, status: 409, want: hedged.Unknown},
		{name: "no leader", err: statusError(500, "No cluster leader"), sent: true, status: 500, want: hedged.Failed},
		{name: "no leader, forwarded", err: statusError(500, "rpc error making call: No cluster leader"), sent: true,
			status: 500, want: hedged.Failed},
		{name: "no leader, from a transaction", err: errors.New("Failed request: No cluster leader"), sent: true,
			status: 500, want: hedged.Failed},
		{name: "not the leader", err: statusError(500, "node is not the leader"), sent: true, status: 500,
			want: hedged.Failed},
		{name: "no connection to the leader", err: statusError(500, "rpc error getting client: failed to get conn"),
			sent: true, status: 500, want: hedged.Failed},
		{name: "leadership lost", err: statusError(500, "leadership lost while committing log"), sent: true, status: 500,
			want: hedged.Unknown},
		{name: "connection to the leader broke", err: statusError(500, "rpc error making call: EOF"), sent: true, status: 500,
			want: hedged.Unknown},
		{name: "the client hides the text", err: errors.New("Unexpected response code: 500"), sent: true, status: 500,
			want: hedged.Unknown},
		{name: "rate limit", err: statusError(503, "rate limit reached, try again later"), sent: true, status: 503,
			want: hedged.Failed},
		{name: "a proxy's 502", err: statusError(502, "<html>"), sent: true, status: 502, want: hedged.Unknown},
		{name: "a proxy's 503", err: statusError(503, "upstream is down"), sent: true, status: 503, want: hedged.Unknown},
		{name: "a proxy's 504", err: statusError(504, ""), sent: true, status: 504, want: hedged.Unknown},
		{name: "permission denied", err: statusError(403, "Permission denied: token with AccessorID 'x' lacks permission"), sent: true,
			status: 403, want: hedged.Refused, words: "check token"},
		{name: "no such token", err: statusError(403, "ACL not found"), sent: true, status: 403, want: hedged.Refused,
			words: "check token"},
		{name: "no permission to renew", err: errors.New("Unexpected response code: 403"), sent: true, status: 403,
			want: hedged.Refused, words: "check token"},
		{name: "a proxy's 403", err: statusError(403, "<html>go away"), sent: true, status: 403, want: hedged.Unknown},
		{name: "a proxy's 403 to a transaction", err: errors.New("Failed request: <html>go away"), sent: true,
			status: 403, want: hedged.Unknown},
		{name: "too large", err: errors.New("Failed request: Request body too large"), sent: true, status: 413,
			want: hedged.Refused, kind: dcs.ErrTooLarge},
		{name: "bad request", err: errors.New("Failed request: Failed to parse body"), sent: true, status: 400,
			want: hedged.Refused},
		{name: "wants TLS", err: statusError(400, "Client sent an HTTP request to an HTTPS server."), sent: true, status: 400,
			want: hedged.Misconfigured, words: "https"},
		{name: "another server", err: errors.New("Failed request: 404 page not found"), sent: true, status: 404,
			want: hedged.Misconfigured, kind: errNotConsul},
		{name: "a redirect", err: statusError(301, ""), sent: true, status: 301, want: hedged.Misconfigured, kind: errNotConsul},
		{name: "no datacenter", err: statusError(500, "No path to datacenter"), sent: true, status: 500, want: hedged.Misconfigured,
			words: "dc"},
	} {
		v, err := classifyError(c.err, c.sent, c.status)
		if v != c.want || (err == nil) != (c.err == nil) || c.kind != nil && !errors.Is(err, c.kind) {
			t.Errorf("%s: verdict %d with the error %v, want %d of the kind %v", c.name, v, err, c.want, c.kind)
		}
		if err != nil && !strings.Contains(err.Error(), c.words) {
			t.Errorf("%s: the error is %q, want it to contain %q", c.name, err, c.words)
		}
		if errors.Is(err, dcs.ErrUnknown) {
			t.Errorf("%s: ErrUnknown must be added by the call, not by an attempt", c.name)
		}
	}
}

func TestClassifyTxnErrors(t *testing.T) {
	const (
		stale     = `failed index check for key "service/x/k", current modify index 12 != 11`
		gone      = `failed to check index, key "service/x/k" doesn't exist`
		keyExists = `key "service/x/k" exists`
		session   = `invalid session "7d2a"`
		held      = `failed to lock key "service/x/k", lock is already held`
		delay     = `failed to lock key "service/x/k" due to lock delay`
		denied    = "Permission denied"
	)
	for _, c := range []struct {
		list api.TxnErrors
		want error
	}{
		{api.TxnErrors{{OpIndex: 0, What: stale}}, dcs.ErrConflict},
		{api.TxnErrors{{OpIndex: 1, What: gone}}, dcs.ErrConflict},
		{api.TxnErrors{{OpIndex: 1, What: keyExists}, {OpIndex: 2, What: held}}, dcs.ErrConflict},
		{api.TxnErrors{{OpIndex: 0, What: stale}, {OpIndex: 3, What: session}}, dcs.ErrConflict},
		{api.TxnErrors{{OpIndex: 3, What: session}}, dcs.ErrSessionLost},
		{api.TxnErrors{{OpIndex: 2, What: delay}}, errRetryable},
		{api.TxnErrors{{OpIndex: 0, What: denied}}, errRejected},
		{api.TxnErrors{{OpIndex: 0, What: "failed kvs lookup: x"}}, errRejected},
		{api.TxnErrors{{OpIndex: 2, What: keyExists}}, errRejected}, // no condition
		{api.TxnErrors{nil}, errRetryable},
		{nil, errRetryable},
	} {
		err := classifyTxnErrors(c.list, 2)
		if !errors.Is(err, c.want) {
			t.Errorf("%+v: %v, want the kind %v", c.list, err, c.want)
		}
		if v, _ := classifyError(err, true, http.StatusConflict); v != hedged.Refused && v != hedged.Failed {
			t.Errorf("%+v: verdict %d; it was rolled back", c.list, v)
		}
	}
}

func TestParseMinTTL(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"Unexpected response code: 500 (Invalid Session TTL '10000000000', must be between [15s=24h0m0s])": 15 * time.Second,
		"rpc error making call: Invalid Session TTL '1', must be between [1m0s=24h0m0s]":                   time.Minute,
		"Invalid Session TTL '1', must be between [-5s=24h0m0s]":                                           0,
		"Invalid Session TTL '1', must be between [9999h=24h0m0s]":                                         0,
		"Invalid Session TTL":                         0,
		"must be between [15s=24h0m0s]":               0,
		"Invalid Session TTL 'x', must be between [=": 0,
	} {
		got, ok := parseMinTTL(errors.New(text))
		if !ok {
			got = 0
		}
		if got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

func FuzzShortest(f *testing.F) {
	f.Add("Invalid Session TTL '10000000000', must be between [15s=24h0m0s]")
	f.Add("Invalid Session TTL '', must be between [1h2m3.5s=")
	f.Fuzz(func(t *testing.T, text string) {
		if d, ok := parseMinTTL(errors.New(text)); ok && (d <= 0 || d > 24*time.Hour) {
			t.Errorf("%q: %v", text, d)
		}
	})
}

func FuzzJudgeTxn(f *testing.F) {
	f.Add(0, `key "k" exists`, 1, "invalid session")
	f.Add(-1, "", 99, "key \xff exists")
	f.Fuzz(func(t *testing.T, i int, a string, j int, b string) {
		err := classifyTxnErrors(api.TxnErrors{{OpIndex: i, What: a}, {OpIndex: j, What: b}}, 1)
		v, _ := classifyError(err, true, http.StatusConflict)
		switch {
		case v != hedged.Refused && v != hedged.Failed:
			t.Errorf("verdict %d of %v", v, err)
		case errors.Is(err, dcs.ErrConflict) && !(i < 1 && isConditionFailure(a)) && !(j < 1 && isConditionFailure(b)):
			t.Errorf("a conflict without a condition: %v", err)
		}
	})
}
