//make:ci

package consul

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// authority returns the self-signed certificate of httptest's servers.
func authority(t *testing.T) []byte {
	t.Helper()
	s := httptest.NewTLSServer(http.NotFoundHandler())
	defer s.Close()
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
}

// response is a fake Consul's response to one request. A nil response blocks until the client disconnects.
type response func(w http.ResponseWriter)

func respond(status int, body string) response {
	return func(w http.ResponseWriter) {
		w.Header().Set("X-Consul-Index", "7")
		w.Header().Set("X-Consul-LastContact", "0")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

// hangUp breaks the connection after the request.
func hangUp(http.ResponseWriter) { panic(http.ErrAbortHandler) }

// fake serves the given responses for one path, repeating the last. For other paths it acts like an empty Consul.
type fake struct {
	path string

	mu    sync.Mutex
	list  []response
	count int
	last  *http.Request
	body  string
}

func (f *fake) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, _ := io.ReadAll(req.Body)
	if !strings.HasPrefix(req.URL.Path, f.path) {
		respond(http.StatusNotFound, "")(w)
		return
	}
	f.mu.Lock()
	a := f.list[min(f.count, len(f.list)-1)]
	f.count++
	f.last, f.body = req, string(body)
	f.mu.Unlock()
	if a == nil {
		<-req.Context().Done()
		return
	}
	a(w)
}

func (f *fake) requestCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.count
}

// openFake returns a Store with one endpoint per fake.
func openFake(t *testing.T, c Config, fakes ...*fake) *Store {
	t.Helper()
	c.Prefix = "/service/x"
	for _, f := range fakes {
		server := httptest.NewServer(f)
		t.Cleanup(server.Close)
		c.Addresses = append(c.Addresses, server.URL)
	}
	c, err := c.normalize()
	if err != nil {
		t.Fatal(err)
	}
	s, err := newStore(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

const committed = `{"Results":[{"KV":{"Key":"service/x/k","ModifyIndex":9}}],"Errors":null}`

func rolledBack(op int, what string) string {
	return fmt.Sprintf(`{"Results":null,"Errors":[{"OpIndex":%d,"What":%q}]}`, op, what)
}

var (
	putOnce   = dcs.Txn{Then: []dcs.Op{dcs.Put("k", []byte("v"))}}
	putFenced = dcs.Txn{If: []dcs.Cond{{Key: "k", Version: 5}}, Then: []dcs.Op{dcs.Put("k", []byte("v"))}}
	putBound  = dcs.Txn{Then: []dcs.Op{dcs.PutSession("k", nil, "s")}}
)

// For each sequence of responses, check the result of a Commit and how often it was sent.
func TestCommitOutcomes(t *testing.T) {
	const stale = `failed index check for key "service/x/k", current modify index 9 != 5`
	for _, c := range []struct {
		name  string
		txn   dcs.Txn
		list  []response
		want  error // nil: done
		never error // a kind that the error must not have
		times int
	}{
		{name: "done", txn: putOnce, list: []response{respond(200, committed)}, times: 1},
		{name: "conflict", txn: putFenced, list: []response{respond(409, rolledBack(0, stale))}, want: dcs.ErrConflict,
			times: 1},
		{name: "session lost", txn: putBound, list: []response{respond(409, rolledBack(1, "invalid session \"s\""))},
			want: dcs.ErrSessionLost, times: 1},
		{name: "lock delay, then done", txn: putBound,
			list:  []response{respond(409, rolledBack(1, "failed to lock key \"k\" due to lock delay")), respond(200, committed)},
			times: 2},
		{name: "no leader, then done", txn: putOnce,
			list:  []response{respond(500, "No cluster leader"), respond(500, "No cluster leader"), respond(200, committed)},
			times: 3},
		{name: "disconnected once", txn: putOnce, list: []response{hangUp, respond(200, committed)}, want: dcs.ErrUnknown,
			times: 1},
		{name: "leadership lost", txn: putOnce, list: []response{respond(500, "leadership lost while committing log"),
			respond(200, committed)}, want: dcs.ErrUnknown, times: 1},
		{name: "disconnected, then done", txn: putFenced, list: []response{hangUp, respond(200, committed)}, times: 2},
		{name: "disconnected, then rejected", txn: putFenced, list: []response{hangUp, respond(409, rolledBack(0, stale))},
			want: dcs.ErrUnknown, never: dcs.ErrConflict, times: 2},
		{name: "unresponsive, then done", txn: putFenced, list: []response{nil, respond(200, committed)}, times: 2},
		{name: "half a reply", txn: putOnce, list: []response{respond(200, committed[:20])}, want: dcs.ErrUnknown, times: 1},
		{name: "no version in the reply", txn: putOnce, list: []response{respond(200, `{"Results":[]}`)},
			want: dcs.ErrUnknown, times: 1},
		{name: "permission denied", txn: putOnce, list: []response{respond(403, "Permission denied")}, want: errAny,
			never: dcs.ErrUnknown, times: 1},
		{name: "permission denied in the transaction", txn: putOnce,
			list: []response{respond(409, rolledBack(0, "Permission denied"))}, want: errRejected, never: dcs.ErrUnknown,
			times: 1},
		{name: "too large", txn: putOnce, list: []response{respond(413, "too large")}, want: dcs.ErrTooLarge,
			never: dcs.ErrUnknown, times: 1},
		{name: "not Consul", txn: putOnce, list: []response{respond(404, "404 page not found")}, want: errNotConsul,
			never: dcs.ErrUnknown, times: 1},
		{name: "redirected", txn: putOnce, list: []response{func(w http.ResponseWriter) {
			w.Header().Set("Location", "/v1/txn/")
			w.WriteHeader(http.StatusTemporaryRedirect)
		}}, want: errNotConsul, never: dcs.ErrUnknown, times: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := &fake{path: "/v1/txn", list: c.list}
			_, err := openFake(t, Config{}, f).Commit(within(t, 3*time.Second), c.txn)
			switch {
			case c.want == nil && err != nil, c.want == errAny && err == nil,
				c.want != nil && c.want != errAny && !errors.Is(err, c.want):
				t.Errorf("%v, want %v", err, c.want)
			case c.never != nil && errors.Is(err, c.never):
				t.Errorf("%v must not be %v", err, c.never)
			}
			if f.requestCount() != c.times {
				t.Errorf("the request was sent %d times, want %d", f.requestCount(), c.times)
			}
		})
	}
}

var errAny = errors.New("any error")

// If Consul never responds, every call returns with its context and with the right error.
func TestUnresponsive(t *testing.T) {
	f := &fake{path: "/", list: []response{nil}}
	s := openFake(t, Config{}, f)
	const limit = 150 * time.Millisecond
	start := time.Now()
	if _, err := s.Commit(within(t, limit), putOnce); !errors.Is(err, dcs.ErrUnknown) ||
		!errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Commit: %v", err)
	}
	if f.requestCount() != 1 {
		t.Errorf("a Commit that must not be retried was sent %d times", f.requestCount())
	}
	if _, err := s.Read(within(t, limit)); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, dcs.ErrUnknown) {
		t.Errorf("Read: %v", err)
	}
	if _, err := s.OpenSession(within(t, limit), time.Second); !errors.Is(err, dcs.ErrUnknown) {
		t.Errorf("OpenSession: %v", err)
	}
	ses := &session{store: s, id: "x"}
	if err := ses.Renew(within(t, limit)); !errors.Is(err, dcs.ErrUnknown) || errors.Is(err, dcs.ErrSessionLost) {
		t.Errorf("Renew: %v", err)
	}
	if took := time.Since(start); took > 4*limit+time.Second {
		t.Errorf("four calls of %v took %v", limit, took)
	}
}

// A slow response closes the idle connections once. Later calls share a connection again.
func TestConnectionsAreReusedAfterSlowResponse(t *testing.T) {
	f := &fake{path: "/v1/txn", list: []response{respond(200, committed)}}
	s := openFake(t, Config{}, &fake{path: "/v1/txn", list: []response{nil}}, f)
	const calls = 20
	connections := map[string]bool{}
	for range calls {
		if _, err := s.Commit(within(t, 3*time.Second), putFenced); err != nil {
			t.Fatal(err)
		}
		f.mu.Lock()
		connections[f.last.RemoteAddr] = true
		f.mu.Unlock()
	}
	if len(connections) > calls/2 {
		t.Errorf("%d calls used %d connections", calls, len(connections))
	}
}

// If the first of two endpoints is unresponsive or down, the second is tried in time and then preferred.
func TestSecondEndpoint(t *testing.T) {
	for _, first := range []response{nil, hangUp, respond(500, "No cluster leader")} {
		a, b := &fake{path: "/v1/txn", list: []response{first}},
			&fake{path: "/v1/txn", list: []response{respond(200, committed)}}
		s := openFake(t, Config{}, a, b)
		start := time.Now()
		if _, err := s.Commit(within(t, 3*time.Second), putFenced); err != nil {
			t.Errorf("Commit: %v", err)
		}
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("Commit took %v", took)
		}
		if _, err := s.Commit(within(t, 3*time.Second), putFenced); err != nil || a.requestCount() != 1 || b.requestCount() != 2 {
			t.Errorf("another Commit: %v; the endpoints received %d and %d requests", err, a.requestCount(), b.requestCount())
		}
	}
}

// "Not found" from a renewal is verified before the session counts as lost.
func TestRenewNotFound(t *testing.T) {
	infos := map[string]struct {
		info response
		want error
	}{
		"gone":                         {respond(200, "[]"), dcs.ErrSessionLost},
		"the leader knows the session": {respond(200, `[{"ID":"x"}]`), dcs.ErrUnknown},
		"no leader":                    {respond(500, "No cluster leader"), dcs.ErrUnknown},
		"not Consul":                   {func(w http.ResponseWriter) { _, _ = io.WriteString(w, "[]") }, errNotConsul},
	}
	for name, c := range infos {
		// Renew looks the session up after a "not found".
		f := &fake{path: "/v1/session/info/x", list: []response{c.info}}
		ses := &session{store: openFake(t, Config{}, f), id: "x"}
		err := ses.Renew(within(t, 300*time.Millisecond))
		if name == "the leader knows the session" || name == "no leader" {
			if err == nil || errors.Is(err, dcs.ErrSessionLost) {
				t.Errorf("%s: %v", name, err)
			}
		} else if !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
		if ses.ended.Load() != errors.Is(err, dcs.ErrSessionLost) {
			t.Errorf("%s: ended is %v after %v", name, ses.ended.Load(), err)
		}
		if c.want == dcs.ErrSessionLost && !strings.Contains(f.last.URL.RawQuery,
			"consistent") {
			t.Errorf("the query is %q, want a consistent one", f.last.URL)
		}
	}
}

// TestOpenSessionRequest checks the request body, and that a higher server minimum is learned.
func TestOpenSessionRequest(t *testing.T) {
	f := &fake{path: "/v1/session/create", list: []response{
		respond(500, "Invalid Session TTL '10000000000', must be between [20s=24h0m0s]"), respond(200, `{"ID":"abc"}`)}}
	s := openFake(t, Config{SessionName: "x-pg1", Token: "t", Datacenter: "east"}, f)
	ses, err := s.OpenSession(within(t, 3*time.Second), 8*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if ses.ID() != "abc" || ses.TTL() != 20*time.Second || s.Limits().MinTTL != 20*time.Second {
		t.Errorf("session %s of %v, limits %+v", ses.ID(), ses.TTL(), s.Limits())
	}
	var body map[string]any
	if err := json.Unmarshal([]byte(f.body), &body); err != nil {
		t.Fatal(err)
	}
	if body["Behavior"] != "delete" || body["LockDelay"] != "1ms" || body["TTL"] != "20s" || body["Name"] != "x-pg1" ||
		fmt.Sprint(body["NodeChecks"]) != "[]" {
		t.Errorf("the request is %s", f.body)
	}
	if f.last.Header.Get("X-Consul-Token") != "t" || f.last.URL.Query().Get("dc") != "east" {
		t.Errorf("the request is %v with %v", f.last.URL, f.last.Header)
	}
	// 60 s: the server expires a session after twice its TTL.
	if ses, err = s.OpenSession(within(t, 3*time.Second), 60*time.Second); err != nil || ses.TTL() != time.Minute ||
		!strings.Contains(f.body, `"TTL":"30s"`) {
		t.Errorf("%v, %s", err, f.body)
	}
}

// A transaction without writes must be a consistent read, including one that only deletes a key that must be absent.
func TestCheckIsConsistent(t *testing.T) {
	absent := dcs.Cond{Key: "k", Version: dcs.Absent}
	for name, c := range map[string]struct {
		txn  dcs.Txn
		want bool
	}{
		"conditions only":    {dcs.Txn{If: []dcs.Cond{absent}}, true},
		"deletes the absent": {dcs.Txn{If: []dcs.Cond{absent}, Then: []dcs.Op{dcs.Delete("k")}}, true},
		"deletes another":    {dcs.Txn{If: []dcs.Cond{absent}, Then: []dcs.Op{dcs.Delete("l")}}, false},
	} {
		f := &fake{path: "/v1/txn", list: []response{respond(200, `{"Results":[],"Errors":null}`)}}
		if _, err := openFake(t, Config{}, f).Commit(within(t, 3*time.Second), c.txn); err != nil {
			t.Fatal(err)
		}
		if got := f.last.URL.Query().Has("consistent"); got != c.want {
			t.Errorf("%s: consistent is %v, want %v", name, got, c.want)
		}
	}
}

// A Read whose result may be incomplete fails.
func TestReadIncomplete(t *testing.T) {
	filtered := func(w http.ResponseWriter) {
		w.Header().Set("X-Consul-Results-Filtered-By-ACLs", "true")
		respond(200, `[]`)(w)
	}
	for name, c := range map[string]struct {
		response response
		want     error
	}{
		"filtered":     {filtered, errRejected},
		"no index":     {func(w http.ResponseWriter) { w.WriteHeader(http.StatusNotFound) }, errNotConsul},
		"another page": {respond(200, "<html>"), errAny},
		"half":         {respond(200, `[{"Key":"service/x/k",`), errAny},
	} {
		s := openFake(t, Config{}, &fake{path: "/v1/kv/", list: []response{c.response}})
		if _, err := s.Read(within(t, 300*time.Millisecond)); err == nil ||
			c.want != errAny && !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
	s := openFake(t, Config{}, &fake{path: "/v1/kv/service/x/", list: []response{respond(200,
		`[{"Key":"service/x/","ModifyIndex":1},{"Key":"service/x/k","Value":"dg==","ModifyIndex":2,"Session":"s"}]`)}})
	snap, err := s.Read(within(t, 3*time.Second))
	if err != nil || len(snap.Items) != 1 || snap.Items[0].Key != "k" || string(snap.Items[0].Value) != "v" ||
		snap.Items[0].Version != 2 || snap.Items[0].Session != "s" {
		t.Errorf("%+v, %v", snap, err)
	}
}

// TLS with a CA, without one, and without verification.
func TestTLS(t *testing.T) {
	server := httptest.NewTLSServer(&fake{path: "/v1/kv/", list: []response{respond(404, "")}})
	defer server.Close()
	server.Config.ErrorLog = nil
	file := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(file, authority(t), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		give Config
		want string // in the error; empty for none
	}{
		{Config{URL: server.URL, CACert: file}, ""},
		{Config{URL: server.URL, SkipVerify: true}, ""},
		{Config{URL: server.URL}, "check cacert"},
		{Config{URL: "http" + strings.TrimPrefix(server.URL, "https")}, "use https"},
	} {
		c.give.Prefix = "/service/x"
		start := time.Now()
		s, err := Open(within(t, 5*time.Second), c.give)
		if err == nil {
			_ = s.Close()
		}
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", c.give, err, c.want)
		}
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("%+v: %v; a configuration error must be returned immediately", c.give, took)
		}
	}
}

// A watch backs off when its queries fail or return useless responses.
func TestWatchBackoff(t *testing.T) {
	f := &fake{path: "/v1/kv/service/x/k", list: []response{respond(500, "rpc error making call: EOF")}}
	s := openFake(t, Config{}, f)
	ctx, cancel := context.WithCancel(t.Context())
	began := time.Now()
	ch, err := s.Watch(ctx, "k")
	if err != nil {
		t.Fatal(err)
	}
	for time.Since(began) < time.Second || f.requestCount() < 2 { // Measure for a second, and until the first retry.
		if time.Since(began) > time.Minute {
			t.Fatal("the failed query was not retried")
		}
		<-time.After(10 * time.Millisecond)
	}
	if rate := float64(f.requestCount()) / time.Since(began).Seconds(); rate > 10 {
		t.Errorf("%.0f failed queries per second", rate)
	}
	// The key is absent and the index advances with other keys, so nothing changes after the first response.
	f.mu.Lock()
	f.list = []response{respond(404, "")}
	f.mu.Unlock()
	select {
	case <-ch:
	case <-time.After(time.Minute):
		t.Fatal("no notification when the watch was established")
	}
	began = time.Now()
	before := f.requestCount()
	<-time.After(time.Second) // the measurement period
	if rate := float64(f.requestCount()-before) / time.Since(began).Seconds(); rate > 15 {
		t.Errorf("%.0f queries per second without a change", rate)
	}
	cancel()
	for range ch { //nolint:revive // until it is closed
	}
}
