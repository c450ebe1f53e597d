package kubernetes

import (
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/settings"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
)

// TestMemberReturnsDuringTransaction creates a member's key while a transaction that requires its absence is in
// progress. The transaction must fail.
func TestMemberReturnsDuringTransaction(t *testing.T) {
	api := kubernetesserver.Start(t, 1)
	tlsConfig, err := settings.NewTLSConfig(settings.TLSFiles{CACert: api.CACert()})
	if err != nil {
		t.Fatal(err)
	}
	const key = "members/demo-0"
	for name, interleave := range map[string]func(f *apiProxy, join func()){
		"before-the-write":  joinBeforeWrite,
		"between-the-lists": joinBetweenLists,
	} {
		t.Run(name, func(t *testing.T) {
			api.CreateNamespace(name)
			api.MustRequest(http.MethodPost, "/api/v1/namespaces/"+name+"/pods", map[string]any{
				"metadata": map[string]any{"name": "demo-0", "labels": map[string]any{"cluster-name": "demo"}},
				"spec":     map[string]any{"containers": []any{map[string]any{"name": "c", "image": "none"}}},
			}, nil)
			open := func(f *apiProxy) *Store {
				f.config.Timeout = time.Minute
				s, err := Open(t.Context(), f.config)
				f.must(err)
				t.Cleanup(func() { _ = s.Close() })
				return s
			}
			f := newAPIProxy(t, api, tlsConfig, name)
			candidate := open(f)
			member := open(newAPIProxy(t, api, tlsConfig, name))
			_, err := candidate.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("1"))}})
			f.must(err)

			var joined atomic.Bool
			interleave(f, sync.OnceFunc(func() {
				_, err := member.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.Put(key, []byte("{}"))}})
				joined.Store(err == nil)
			}))
			_, err = candidate.Commit(t.Context(), dcs.Txn{
				If:   []dcs.Cond{{Key: key, Version: dcs.Absent}},
				Then: []dcs.Op{dcs.Put("lease", []byte("2"))},
			})
			if !joined.Load() {
				t.Fatal("the member key was not created during the transaction")
			}
			if !errors.Is(err, dcs.ErrConflict) {
				t.Errorf("Commit returned %v, want ErrConflict", err)
			}
		})
	}
}

// joinBeforeWrite calls join after the condition was checked, before the write reaches the API server.
func joinBeforeWrite(f *apiProxy, join func()) {
	f.intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPatch {
			join()
		}
		return false
	})
}

// joinBetweenLists calls join after the Pods were listed, before the root is.
func joinBetweenLists(f *apiProxy, join func()) {
	podsListed := make(chan struct{})
	done := sync.OnceFunc(func() { close(podsListed) })
	f.intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "/pods") {
			f.behind.ServeHTTP(w, r)
			done()
			return true
		}
		select {
		case <-podsListed:
			join()
		case <-r.Context().Done():
		}
		return false
	})
}
