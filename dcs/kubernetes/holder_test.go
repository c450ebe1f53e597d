package kubernetes

import (
	"net/http"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
)

// Read reports the holder as deleted only if its Pod is gone or replaced.
func TestHolderDeleted(t *testing.T) {
	api := kubernetesserver.Start(t, 1)
	api.CreateNamespace("demo")
	const pods = "namespaces/demo/pods"
	createPod := func() {
		api.MustRequest(http.MethodPost, pods, map[string]any{
			"metadata": map[string]any{"name": "demo-0", "labels": map[string]any{"cluster-name": "demo"}},
			"spec":     map[string]any{"containers": []any{map[string]any{"name": "postgres", "image": "none"}}},
		}, nil)
	}
	open := func(pod string) *Store {
		s, err := Open(t.Context(), Config{Prefix: "/demo/demo", Addresses: api.URLs(), CACert: api.CACert(),
			Token: kubernetesserver.AdminToken, Service: &Service{Pod: pod}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		return s
	}
	commit := func(s *Store, ops ...dcs.Op) {
		if _, err := s.Commit(t.Context(), dcs.Txn{Then: ops}); err != nil {
			t.Fatal(err)
		}
	}
	acquire := func(s *Store) dcs.Session {
		session, err := s.OpenSession(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		commit(s, dcs.Put("lease", []byte("{}")), dcs.PutSession("leader", []byte("demo-0"), session.ID()))
		return session
	}
	expect := func(when string, want bool) {
		t.Helper()
		snap, err := open("demo-1").Read(t.Context()) // This member has not seen the Pod before.
		if err != nil || snap.HolderDeleted != want {
			t.Fatalf("%s: HolderDeleted is %v (error %v), want %v", when, snap.HolderDeleted, err, want)
		}
	}

	createPod()
	holder := open("demo-0")
	session := acquire(holder)
	expect("after the acquisition", false)
	if err := session.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	commit(open("demo-1"), dcs.Put("config", []byte("{}")))
	expect("after the holder's session has ended", false)
	api.MustRequest(http.MethodPatch, pods+"/demo-0", map[string]any{"metadata": map[string]any{"labels": nil}}, nil)
	expect("without labels", false)
	api.MustRequest(http.MethodDelete, pods+"/demo-0?gracePeriodSeconds=0", nil, nil)
	expect("after the deletion", true)
	createPod()
	expect("with a pending replacement", true)
	if _, err := holder.Read(t.Context()); err != nil {
		t.Fatal(err)
	}
	acquire(holder)
	expect("after a write by the deleted holder", true)
	acquire(open("demo-0"))
	expect("after an acquisition by the replacement", false)
}
