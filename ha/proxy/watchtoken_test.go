package proxy_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/security/clustertoken"
	"github.com/pgregent/pgregent/internal/security/join"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/security/tokenregistry"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/topology"
	"github.com/pgregent/pgregent/postgres"
)

func get(t *testing.T, h http.Handler, path, authorization string) *httptest.ResponseRecorder {
	req := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
	req.Header.Set("Authorization", authorization)
	response := httptest.NewRecorder()
	h.ServeHTTP(response, req)
	return response
}

func newSecrets(t *testing.T) (pki.Secrets, *pki.Authority) {
	secrets, err := pki.NewSecrets("demo")
	require.NoError(t, err)
	ca, err := secrets.Authority()
	require.NoError(t, err)
	return secrets, ca
}

// scriptedMember serves the real REST API over TLS, from reports that the test publishes.
type scriptedMember struct {
	rest.Node
	t      *testing.T
	name   string
	store  dcs.Store
	api    *rest.API
	server *httptest.Server

	address               string // of its PostgreSQL server, if that is not its name
	healthChecks, streams atomic.Int32
	losesAcknowledgment   atomic.Bool // only the next one

	mu       sync.Mutex
	report   *api.Report
	replaced chan struct{}
	proxies  api.ProxyRegistry
}

func startScriptedMember(t *testing.T, store dcs.Store, id pki.Identity, secrets pki.Secrets) *scriptedMember {
	dir := pki.Dir(t.TempDir())
	require.NoError(t, dir.SaveSecrets(secrets))
	ca, err := secrets.Authority()
	require.NoError(t, err)
	require.NoError(t, dir.ReissueCertificate(ca, id, time.Hour))
	pair, err := tls.LoadX509KeyPair(dir.CertPath(), dir.KeyPath())
	require.NoError(t, err)

	m := &scriptedMember{t: t, name: id.Name, store: store, report: &api.Report{Undetermined: true}, replaced: make(chan struct{})}
	m.api = rest.NewHandler(m, rest.Options{})
	m.trust(secrets.CACert)
	mux := http.NewServeMux()
	mux.Handle("/", m.api)
	mux.HandleFunc("/primary", func(w http.ResponseWriter, req *http.Request) {
		m.healthChecks.Add(1)
		m.api.ServeHTTP(w, req)
	})
	mux.HandleFunc(topology.Path, func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Accept") == topology.ContentType {
			m.streams.Add(1)
		}
		if req.URL.Query().Get(topology.ParamPaused) == "" || !m.losesAcknowledgment.Swap(false) {
			m.api.ServeHTTP(w, req)
		}
	})
	mux.Handle(join.PathPrefix, join.NewHandler(join.ServerConfig{Dir: dir}))
	m.server = httptest.NewUnstartedServer(mux)
	m.server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	m.server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
	m.server.StartTLS()
	t.Cleanup(m.stop)
	return m
}

func (m *scriptedMember) trust(cas string) {
	m.api.Configure(m.t.Context(), rest.Options{Username: "admin", Password: "admin", ProtectReads: true, CACertificates: []byte(cas)})
}

func (m *scriptedMember) stop() {
	m.api.CloseStreams()
	m.server.Close()
}

func (m *scriptedMember) Report() *api.Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.report
}

// lead publishes the report of a primary whose lease is valid for the given time.
func (m *scriptedMember) lead(epoch uint64, validFor time.Duration, others ...*scriptedMember) {
	snapshot, err := m.store.Read(m.t.Context())
	require.NoError(m.t, err)
	r := &api.Report{
		Name: m.name, Scope: "demo", APIURL: m.server.URL, ConnURL: "postgres://" + cmp.Or(m.address, m.name), Proxies: &m.proxies,
		State: cluster.StateRunning, Server: postgres.Status{Responding: true, Role: postgres.RolePrimary},
		IsLeader: true, LeaderUntil: time.Now().Add(validFor), Snapshot: snapshot,
		Lease: lease.Record{Incarnations: []string{"first"}, Epoch: epoch, Holder: m.name, State: lease.StateHeld},
	}
	for _, other := range others {
		r.Cluster.Members = append(r.Cluster.Members, cluster.Member{Name: other.name, APIURL: other.server.URL + "/patroni"})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.replaced)
	m.replaced = make(chan struct{})
	r.Replaced = m.replaced
	m.report = r
}

// startWithToken starts the leader pg1, and returns it with a proxy token.
func startWithToken(t *testing.T) (*scriptedMember, pki.Secrets, clustertoken.Token) {
	secrets, ca := newSecrets(t)
	store := memory.NewServer(dcs.ProcessClock()).Open("/service/demo")
	m := startScriptedMember(t, store, pki.Identity{Name: "pg1"}, secrets)
	token, err := join.CreateProxyToken(t.Context(), store, ca.Certificate(), m.server.Listener.Addr().String(), 0)
	require.NoError(t, err)
	m.lead(1, time.Hour)
	return m, secrets, token
}

func watch(t *testing.T, c proxy.WatchConfig) *proxy.Watcher {
	w, err := proxy.Watch(t.Context(), c)
	require.NoError(t, err)
	t.Cleanup(w.Close)
	return w
}

func TestTokenGrantsOnlyTheTopology(t *testing.T) {
	m, _, token := startWithToken(t)
	require.Equal(t, http.StatusOK, get(t, m.api, topology.Path, topology.Authorization(token)).Code)
	require.Equal(t, http.StatusUnauthorized, get(t, m.api, topology.Path, "").Code)
	require.Equal(t, http.StatusForbidden, get(t, m.api, topology.Path, topology.Authorization(token)+"00").Code)
	for _, e := range rest.Endpoints() {
		if e.Path == topology.Path || e.IsHealthCheck {
			continue
		}
		req := httptest.NewRequestWithContext(t.Context(), e.Method, e.Path, nil)
		req.Header.Set("Authorization", topology.Authorization(token))
		response := httptest.NewRecorder()
		m.api.ServeHTTP(response, req)
		require.Equal(t, http.StatusUnauthorized, response.Code, "%s %s", e.Method, e.Path)
	}
}

func TestRevocationEndsTheStream(t *testing.T) {
	m, _, token := startWithToken(t)
	w := watch(t, proxy.WatchConfig{Token: token.Encode()})
	before := awaitTopology(t, w, primaryIs("pg1"))
	require.NoError(t, tokenregistry.RevokeToken(t.Context(), m.store, token.ID))
	m.lead(2, time.Hour)
	require.Eventually(t, func() bool { return len(m.proxies.List()) == 0 }, time.Minute, time.Millisecond)
	require.Equal(t, before.Term, awaitTopology(t, w, primaryIs("pg1")).Term)
}

// The server stops being the primary between two polls of its health check, and no connection may reach it afterward.
func TestRevokedProxyConfirmsEachConnection(t *testing.T) {
	t.Parallel()
	m, _, token := startWithToken(t)
	server, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer server.Close()
	m.address = server.Addr().String()
	m.lead(1, time.Hour)
	w := watch(t, proxy.WatchConfig{Token: token.Encode()})
	p, err := proxy.New(proxy.Config{Source: w})
	require.NoError(t, err)
	defer p.Close()
	awaitTopology(t, w, primaryIs("pg1"))
	require.NoError(t, tokenregistry.RevokeToken(t.Context(), m.store, token.ID))
	m.lead(1, time.Hour)
	require.Eventually(t, func() bool { return m.healthChecks.Load() > 0 }, time.Minute, time.Millisecond)
	_, err = p.DialContext(t.Context(), "", "")
	require.NoError(t, err)

	m.lead(1, 0)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err = p.DialContext(ctx, "", "")
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Zero(t, p.Stats(proxy.Primary).Reset, "the open session cannot be on a standby")
}

func TestNoServerIsOfferedWhileNoMemberResponds(t *testing.T) {
	m, _, token := startWithToken(t)
	w := watch(t, proxy.WatchConfig{Token: token.Encode()})
	awaitTopology(t, w, primaryIs("pg1"))
	m.stop()
	require.Equal(t, "pg1", awaitTopology(t, w, primaryIs("")).Leader, "its open sessions must continue")
}

func TestHungLeaderLosesItsClaim(t *testing.T) {
	t.Parallel()
	m, _, token := startWithToken(t)
	w := watch(t, proxy.WatchConfig{Token: token.Encode()})
	awaitTopology(t, w, primaryIs("pg1"))
	m.lead(1, 100*time.Millisecond)
	awaitTopology(t, w, primaryIs(""))
}

// signalingWriter closes a channel when its first line is written.
type signalingWriter struct {
	once    sync.Once
	written chan struct{}
}

func (w *signalingWriter) Write(p []byte) (int, error) {
	w.once.Do(func() { close(w.written) })
	return len(p), nil
}

func TestOnlyDataMembersAreBelieved(t *testing.T) {
	for _, kind := range []string{"witness", "other CA"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			m, secrets, token := startWithToken(t)
			if kind == "other CA" {
				secrets, _ = newSecrets(t)
			}
			impostor := startScriptedMember(t, m.store, pki.Identity{Name: "impostor", Witness: kind == "witness"}, secrets)
			impostor.lead(2, time.Hour)
			m.lead(1, time.Hour, impostor)
			warnings := &signalingWriter{written: make(chan struct{})}
			w := watch(t, proxy.WatchConfig{Token: token.Encode(), Log: slog.New(slog.NewTextHandler(warnings, nil))})
			select {
			case <-warnings.written:
			case <-time.After(time.Minute):
				t.Fatal("the impostor was not reported")
			}
			awaitTopology(t, w, primaryIs("pg1"))
		})
	}
}

// The witness's certificate is valid for its address, so the caller's own TLS configuration accepts it.
func TestPasswordIsNotSentToWitness(t *testing.T) {
	m, secrets, _ := startWithToken(t)
	witness := startScriptedMember(t, m.store, pki.Identity{Name: "w", Witness: true, Hosts: []string{"127.0.0.1"}}, secrets)
	witness.lead(2, time.Hour)
	m.lead(1, time.Hour, witness)
	cas, err := pki.ParseCertificates([]byte(secrets.CACert))
	require.NoError(t, err)
	warnings := &signalingWriter{written: make(chan struct{})}
	w := watch(t, proxy.WatchConfig{
		URLs: []string{m.server.URL}, Username: "admin", Password: "admin",
		Client: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pki.NewCertPool(cas...)}}},
		Log:    slog.New(slog.NewTextHandler(warnings, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	for {
		current, changed := w.Topology()
		require.False(t, primaryIs("w")(current), "the witness has received the password")
		select {
		case <-changed:
		case <-warnings.written:
			awaitTopology(t, w, primaryIs("pg1"))
			require.Empty(t, witness.proxies.List())
			return
		case <-time.After(time.Minute):
			t.Fatal("the witness was not reported")
		}
	}
}

func TestStateFileSurvivesReplacementOfTheCAAndAllMembers(t *testing.T) {
	old, oldSecrets, token := startWithToken(t)
	config := proxy.WatchConfig{Token: token.Encode(), StateFile: filepath.Join(t.TempDir(), "state")}
	w := watch(t, config)
	awaitTopology(t, w, primaryIs("pg1"))

	secrets, _ := newSecrets(t)
	successor := startScriptedMember(t, old.store, pki.Identity{Name: "pg2"}, secrets)
	successor.lead(2, time.Hour)
	old.trust(oldSecrets.CACert + secrets.CACert)
	old.lead(1, time.Hour, successor)
	awaitTopology(t, w, primaryIs("pg2"))
	old.stop()
	w.Close()

	saved, err := os.ReadFile(config.StateFile)
	require.NoError(t, err)
	require.False(t, bytes.Contains(saved, []byte(token.Encode())))
	restarted := watch(t, config)
	known, _ := restarted.Topology()
	require.Equal(t, "pg2", known.Leader)
	awaitTopology(t, restarted, primaryIs("pg2"))
}
