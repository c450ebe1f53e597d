package kubernetes

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/settings"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
)

// apiProxy is a proxy that can respond in place of the API server.
type apiProxy struct {
	*testing.T
	instead atomic.Pointer[func(w http.ResponseWriter, r *http.Request) bool]
	config  Config
	store   *Store
	server  *httptest.Server
	behind  http.Handler
}

// intercept lets do handle requests. It returns true if it has responded.
func (f *apiProxy) intercept(do func(w http.ResponseWriter, r *http.Request) bool) {
	f.instead.Store(&do)
}

// writeStatus writes a Status response like the API server's.
func writeStatus(w http.ResponseWriter, code int, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = io.WriteString(w, `{"kind":"Status","status":"Failure","message":"`+message+`"}`)
}

// Every response of an API server or a proxy is classified as done, rejected or unknown.
func TestFaults(t *testing.T) {
	api := kubernetesserver.Start(t, 1)
	tlsConfig, err := settings.NewTLSConfig(settings.TLSFiles{CACert: api.CACert()})
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]func(*apiProxy){
		"throttled": throttled, "throttled-for-long": throttledForLong,
		"role-changed": roleChanged, "no-role": noRole, "token-replaced": tokenReplaced,
		"error-after-it-was-done": errorAfterDone, "conflict-of-a-proxy": conflictOfProxy, "history-gone": historyGone,
		"followed": followed,
	} {
		t.Run(name, func(t *testing.T) {
			api.CreateNamespace(name)
			test(newAPIProxy(t, api, tlsConfig, name))
		})
	}
}

func newAPIProxy(t *testing.T, api *kubernetesserver.Cluster, tlsConfig *tls.Config, namespace string) *apiProxy {
	t.Helper()
	target, err := url.Parse(api.URLs()[0])
	if err != nil {
		t.Fatal(err)
	}
	behind := &httputil.ReverseProxy{FlushInterval: -1, Transport: &http.Transport{TLSClientConfig: tlsConfig},
		Rewrite:  func(r *httputil.ProxyRequest) { r.SetURL(target) },
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, 0)}
	f := &apiProxy{T: t, behind: behind}
	f.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if do := f.instead.Load(); do == nil || !(*do)(w, r) {
			behind.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(f.server.Close)
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte(kubernetesserver.MemberToken+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.config = Config{Addresses: []string{f.server.URL}, TokenFile: token, Prefix: "/" + namespace + "/demo",
		Timeout: 3 * time.Second, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
	if f.store, err = Open(t.Context(), f.config); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.store.Close() })
	return f
}

func (f *apiProxy) put(value string) error {
	_, err := f.store.Commit(f.Context(), dcs.Txn{Then: []dcs.Op{dcs.Put("k", []byte(value))}})
	return err
}

func (f *apiProxy) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// busyOnce throttles the next request with the given Retry-After, and counts the requests that follow.
func (f *apiProxy) busyOnce(seconds string) *atomic.Int32 {
	asked := new(atomic.Int32)
	f.intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		if asked.Add(1) > 1 {
			return false
		}
		w.Header().Set("Retry-After", seconds)
		writeStatus(w, http.StatusTooManyRequests, "too many requests")
		return true
	})
	return asked
}

// throttled checks that a call waits for Retry-After and then succeeds.
func throttled(f *apiProxy) {
	f.busyOnce("1")
	began := time.Now()
	_, err := f.store.Read(f.Context())
	f.must(err)
	if passed := time.Since(began); passed < time.Second {
		f.Errorf("retried after %v despite a Retry-After of one second", passed)
	}
}

// throttledForLong checks that a Retry-After of 32 s, which would cost the lease, is cut short, with a single retry.
func throttledForLong(f *apiProxy) {
	f.must(f.put("1"))
	asked := f.busyOnce("32")
	f.must(f.put("2"))
	if n := asked.Load(); n != 2 {
		f.Errorf("received %d requests", n)
	}
}

// roleChanged checks a briefly missing permission, as after a server start or during a role update.
func roleChanged(f *apiProxy) {
	until := time.Now().Add(300 * time.Millisecond)
	f.intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		if time.Now().After(until) {
			return false
		}
		writeStatus(w, http.StatusForbidden, "endpoints is forbidden")
		return true
	})
	f.must(f.put("v"))
}

func noRole(f *apiProxy) {
	f.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet {
			writeStatus(w, http.StatusForbidden, "it is forbidden")
		}
		return r.Method != http.MethodGet
	})
	err := f.put("v")
	if err == nil || errors.Is(err, dcs.ErrUnknown) ||
		!strings.Contains(err.Error(), "lacks an RBAC permission: 403 it is forbidden") {
		f.Errorf("without write permission: %v", err)
	}
}

// tokenReplaced checks the hourly rotation of a Pod's token, after which the old one soon stops working.
func tokenReplaced(f *apiProxy) {
	f.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Authorization") != "Bearer new" {
			writeStatus(w, http.StatusUnauthorized, "Unauthorized")
			return true
		}
		r.Header.Set("Authorization", "Bearer "+kubernetesserver.MemberToken)
		return false
	})
	if err := f.put("v"); err == nil || !strings.Contains(err.Error(), "rejected the token") {
		f.Errorf("with an old token: %v", err)
	}
	f.must(os.WriteFile(f.config.TokenFile, []byte("new\n"), 0o600))
	f.must(f.put("v"))
}

// errorAfterDone checks a 500 response to a write that was applied, as during an etcd election.
func errorAfterDone(f *apiProxy) {
	f.must(f.put("1"))
	f.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPatch {
			return false
		}
		f.behind.ServeHTTP(httptest.NewRecorder(), r)
		writeStatus(w, http.StatusInternalServerError, "etcdserver: leader changed")
		return true
	})
	if err := f.put("2"); !errors.Is(err, dcs.ErrUnknown) {
		f.Errorf("the error is %v, want the kind %v", err, dcs.ErrUnknown)
	}
	f.instead.Store(nil)
	snap, err := f.store.Read(f.Context())
	f.must(err)
	if it, _ := snap.Item("k"); string(it.Value) != "2" {
		f.Errorf("the key is %q", it.Value)
	}
}

// conflictOfProxy checks that a 409 from a proxy is not taken for a conflict.
func conflictOfProxy(f *apiProxy) {
	f.must(f.put("1"))
	f.intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(http.StatusConflict)
		_, _ = io.WriteString(w, "<html>conflict</html>")
		return true
	})
	if err := f.put("2"); err == nil || errors.Is(err, dcs.ErrConflict) || !errors.Is(err, errNotKubernetes) {
		f.Errorf("the error is %v", err)
	}
}

// followed checks that the watch cache shows own writes immediately and others' soon, and that managedFields, which
// would inflate every event, are cleared.
func followed(f *apiProxy) {
	if _, _, ok := f.store.Cached(); ok {
		f.Error("an object is cached without a watch")
	}
	wake, err := f.store.Watch(f.Context(), "k")
	f.must(err)
	<-wake
	value := func() string {
		snap, age, ok := f.store.Cached()
		if !ok || age > time.Minute {
			f.Errorf("nothing is cached (%v), or the last contact with the server was %v ago", ok, age)
		}
		it, _ := snap.Item("k")
		return string(it.Value)
	}
	for _, text := range []string{"1", "2", "3"} {
		f.must(f.put(text))
		f.intercept(func(http.ResponseWriter, *http.Request) bool {
			f.Error("a request was made")
			return false
		})
		if got := value(); got != text {
			f.Errorf("after a put of %q, the cache has %q", text, got)
		}
		f.instead.Store(nil)
	}
	other, err := Open(f.Context(), f.config)
	f.must(err)
	defer func() { _ = other.Close() }()
	_, err = other.Commit(f.Context(), dcs.Txn{Then: []dcs.Op{dcs.Put("k", []byte("other"))}})
	f.must(err)
	for end := time.Now().Add(10 * time.Second); value() != "other"; <-wake {
		if time.Now().After(end) {
			f.Fatal("another client's put did not reach the cache")
		}
	}
	c, err := f.store.listObjectsAndPods(f.Context())
	f.must(err)
	if n := c.objects[leaderObjectSuffix].Metadata.Managed; len(n) > 0 {
		f.Errorf("the server records managed fields: %v", n)
	}
}

// historyGone checks a watch whose resourceVersion was compacted while it was disconnected.
func historyGone(f *apiProxy) {
	f.must(f.put("1"))
	wake, err := f.store.Watch(f.Context(), "k")
	f.must(err)
	<-wake
	var gone atomic.Int32
	reopened := make(chan struct{}, 2)
	f.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !r.URL.Query().Has("watch") || gone.Add(1) > 2 {
			return false
		}
		reopened <- struct{}{}
		_, _ = io.WriteString(w, `{"type":"ERROR","object":{"kind":"Status","code":410,"reason":"Expired"}}`)
		return true
	})
	f.server.CloseClientConnections()
	f.must(f.put("2"))
	select {
	case <-wake:
	case <-time.After(10 * time.Second):
		f.Error("the watch did not fire")
	}
	select { // The store's own write can wake the watch first.
	case <-reopened:
	case <-time.After(time.Minute):
		f.Error("the stream was not reopened")
	}
}
