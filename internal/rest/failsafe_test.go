package rest

import (
	"context"
	"errors"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/failsaferpc"
	"github.com/pgregent/pgregent/internal/wire/promise"
)

const (
	validGrant = `{"version":1,"scope":"demo","from":"b","to":"a","epoch":3,"counter":7,"nonce":"n","ttl":8}`
	validVote  = `{"version":1,"scope":"demo","from":"b","to":"a","epoch":3,"counter":7}`
)

// The guard has no credentials, so the leader's signature must be enough for a promise, and nothing less.
func TestSignatureReplacesLogin(t *testing.T) {
	n := primaryNode()
	n.report.Lease.Nonce = "nonce"
	srv := httptest.NewServer(openHandler(n, Options{Username: "admin", Password: "secret"}))
	defer srv.Close()
	ask := func(nonce string) error {
		q := promise.Request{To: n.report.Name, Duration: time.Second}
		_, err := promise.Ask(t.Context(), NewClient(ClientOptions{}).Post, srv.URL+promise.Path, nonce, q)
		return err
	}
	require.NoError(t, ask("nonce"))
	require.ErrorIs(t, ask("guess"), promise.ErrUnsupported)

	// Somebody who guesses passwords at the leader's address must not cost it its read lease.
	var code int
	for i := range loginBurst + 1 {
		_, code, _ = NewClient(ClientOptions{Username: "admin", Password: strconv.Itoa(i)}).Post(t.Context(), srv.URL+"/reload", nil)
	}
	require.Equal(t, 429, code)
	require.NoError(t, ask("nonce"))
}

// Grant and vote requests work over real HTTP with access control.
func TestGrantAndVote(t *testing.T) {
	n := primaryNode()
	o := Options{Username: "admin", Password: "secret"}
	srv := httptest.NewServer(openHandler(n, o))
	defer srv.Close()
	client := NewClient(ClientOptions{Username: "admin", Password: "secret"})
	q := failsaferpc.Request{Scope: "demo", From: "b", To: "a"}
	grant := lease.GrantRequest{Holder: "b", Nonce: "n", Stamp: lease.Stamp{Epoch: 3, Counter: 7},
		TTL: lease.Seconds(2500 * time.Millisecond)}

	n.voterResponse = lease.VoterResponse{Yes: true}
	p, err := failsaferpc.RequestGrant(t.Context(), client, srv.URL+"/patroni", q, grant)
	require.NoError(t, err)
	require.Equal(t, failsaferpc.GrantResponse{VoterResponse: n.voterResponse, LSN: n.report.Server.Current}, p)
	require.NotZero(t, p.LSN)
	require.Equal(t, []lease.GrantRequest{grant}, n.grants)

	n.voterResponse = lease.VoterResponse{Why: "a grant to c is outstanding", Left: 2 * time.Second}
	a, err := failsaferpc.RequestVote(t.Context(), client, srv.URL+"/patroni", q, lease.VoteRequest{Candidate: "b", Stamp: grant.Stamp, TTL: grant.TTL})
	require.NoError(t, err)
	require.Equal(t, n.voterResponse, a)
	require.Equal(t, []lease.VoteRequest{{Candidate: "b", Stamp: grant.Stamp, TTL: grant.TTL}}, n.votes)

	q.To = "c"
	_, err = failsaferpc.RequestVote(t.Context(), client, srv.URL+"/patroni", q, lease.VoteRequest{Stamp: grant.Stamp})
	require.ErrorContains(t, err, `409: request reached member "a" of cluster "demo"; correct restapi.connect_address of "c"`)
	q.To = "a"
	_, err = failsaferpc.RequestVote(t.Context(), NewClient(ClientOptions{}), srv.URL+"/patroni", q,
		lease.VoteRequest{Stamp: grant.Stamp})
	require.ErrorContains(t, err, "401")
	require.Len(t, n.votes, 1)

	text, code, err := client.Post(t.Context(), srv.URL+"/failsafe",
		[]byte(`{"name":"p","conn_url":"postgres://p","api_url":"http://p/patroni","slots":null}`))
	require.NoError(t, err)
	require.Equal(t, 200, code)
	require.Equal(t, "Accepted", text)
	require.Equal(t, []string{"p"}, n.accepted)
	_, err = failsaferpc.RequestVote(t.Context(), client, "nonsense", q, lease.VoteRequest{})
	require.ErrorContains(t, err, "api_url")
}

// Responses from a member that does not run pgregent, or from the wrong member, are errors.
func TestInvalidFailsafeResponses(t *testing.T) {
	q := failsaferpc.Request{Scope: "demo", From: "b", To: "a"}
	for text, want := range map[string]string{
		`{"version":1,"from":"c","yes":true}`: "the response is not from member",
		`{"version":2,"from":"a","yes":true}`: "the response is not from member",
		`yes`:                                 "the response is not from member",
	} {
		_, err := failsaferpc.RequestVote(t.Context(), canned{text, 200}, "http://a/patroni", q, lease.VoteRequest{})
		require.ErrorContains(t, err, want)
	}
	_, err := failsaferpc.RequestVote(t.Context(), canned{"", 501}, "http://a/patroni", q, lease.VoteRequest{})
	require.ErrorContains(t, err, "501")
	_, err = failsaferpc.RequestGrant(t.Context(), canned{"Accepted", 200}, "http://a/patroni", q, lease.GrantRequest{})
	require.Error(t, err, "Patroni's consent is not a grant")
}

type canned struct {
	text string
	code int
}

func (c canned) Post(context.Context, string, []byte) (string, int, error) {
	return c.text, c.code, nil
}

// POST /failsafe is handled as a Patroni leader expects.
func TestFailsafe(t *testing.T) {
	n := primaryNode()
	body := `{"name":"p","conn_url":"postgres://p:5432/postgres","api_url":"http://p:8008/patroni","slots":{"a":1}}`
	code, text, header := call(n, Options{}, "POST", "/failsafe", body)
	require.Equal(t, 200, code)
	require.Equal(t, "Accepted", text)
	require.Equal(t, "4711", header.Get("lsn"))
	n.refuse = api.ErrPrimary
	code, text, _ = call(n, Options{}, "POST", "/failsafe", body)
	require.Equal(t, 500, code)
	require.Equal(t, "Running as a leader", text)
	n.refuse = api.ErrFailsafeOff
	code, _, _ = call(n, Options{}, "POST", "/failsafe", body)
	require.Equal(t, 502, code)
	n.refuse = errors.New("this member is taking the lease")
	code, _, _ = call(n, Options{}, "POST", "/failsafe", body)
	require.Equal(t, 500, code)
	for _, bad := range []string{"null", "[]", `{"name":"p"}`, `{"name":"","conn_url":"x","api_url":"y"}`,
		`{"name":1,"conn_url":"x","api_url":"y"}`} {
		code, _, _ = call(n, Options{}, "POST", "/failsafe", bad)
		require.Equal(t, 400, code, bad)
	}
	require.Len(t, n.accepted, 4)
}

func TestInvalidFailsafeRequests(t *testing.T) {
	for _, bad := range []string{
		"null", "[]", validGrant + "x", validGrant + validGrant,
		strings.Replace(validGrant, `"version":1`, `"version":2`, 1),
		strings.Replace(validGrant, `"epoch":3`, `"epoch":0`, 1),
		strings.Replace(validGrant, `"epoch":3`, `"epoch":-3`, 1),
		strings.Replace(validGrant, `"nonce":"n"`, `"nonce":""`, 1),
		strings.Replace(validGrant, `"ttl":8`, `"ttl":0`, 1),
		strings.Replace(validGrant, `"ttl":8`, `"ttl":3601`, 1),
		strings.Replace(validGrant, `"from":"b"`, `"from":""`, 1),
		strings.Replace(validGrant, `"from":"b"`, `"from":"`+strings.Repeat("b", 600)+`"`, 1),
		strings.Replace(validGrant, `"ttl":8`, `"ttl":8,"more":1`, 1),
	} {
		n := primaryNode()
		code, _, _ := call(n, Options{}, "POST", "/pgregent/grant", bad)
		require.Equal(t, 400, code, bad)
		require.Empty(t, n.grants)
	}
	for body, want := range map[string]int{"": 411, validGrant + strings.Repeat(" ", maxRequestSize): 413} {
		code, _, _ := call(primaryNode(), Options{}, "POST", "/pgregent/grant", body)
		require.Equal(t, want, code)
	}
	code, _, _ := call(primaryNode(), Options{}, "POST", "/pgregent/other", validVote)
	require.Equal(t, 404, code)
	code, _, _ = call(primaryNode(), Options{}, "POST", "/pgregent/vote", validVote)
	require.Equal(t, 200, code)
}

func FuzzQuestion(f *testing.F) {
	f.Add(validGrant)
	f.Add(validVote)
	f.Add(`{"name":"p","conn_url":"c","api_url":"a","slots":{}}`)
	f.Fuzz(func(t *testing.T, body string) {
		for _, path := range []string{"/pgregent/grant", "/pgregent/vote", "/failsafe"} {
			n := primaryNode()
			n.voterResponse = lease.VoterResponse{Yes: true}
			code, _, _ := call(n, Options{}, "POST", path, body)
			asked := len(n.grants) + len(n.votes) + len(n.accepted)
			if (code == 200) != (asked == 1) {
				t.Fatalf("%s %q: %d, and the node was called %d times", path, body, code, asked)
			}
			for _, q := range n.grants {
				if q.Nonce == "" || q.TTL <= 0 || q.Stamp.Epoch == 0 {
					t.Fatalf("%q was parsed as %+v", body, q)
				}
			}
		}
	})
}
