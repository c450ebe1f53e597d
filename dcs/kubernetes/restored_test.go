package kubernetes

import (
	"fmt"
	"net/http"
	"os"
	"testing"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
)

// After Kubernetes is restored from an etcd backup, all resourceVersions go backward and cached ones are discarded.
func TestServerRestored(t *testing.T) {
	api := kubernetesserver.Start(t, 1)
	w := &world{T: t, api: api, namespace: "restored"}
	api.CreateNamespace(w.namespace)
	w.store = w.open()
	other := w.open()
	put := func(s *Store, value string) {
		t.Helper()
		w.store = s
		w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte(value))}})
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	put(w.store, "held by demo-0")
	etcd, backup := api.Etcd(), t.TempDir()
	etcd.Freeze(0)
	must(os.CopyFS(backup, os.DirFS(etcd.Members[0].Dir)))
	etcd.Thaw(0)
	for range 20 {
		put(w.store, "held by demo-1")
	}
	w.read(other)

	api.Kill(0)
	etcd.Kill(0)
	must(os.RemoveAll(etcd.Members[0].Dir))
	must(os.CopyFS(etcd.Members[0].Dir, os.DirFS(backup)))
	etcd.Restart(0)
	api.Restart(0)
	w.wantItem(other, "lease", "held by demo-0")
	w.wantItem(w.store, "lease", "held by demo-0")
	put(other, "held by demo-2")
	for i := range 100 { // until the resourceVersions exceed those before the restore
		w.api.MustRequest(http.MethodPost, w.path("configmaps"), map[string]any{"metadata": map[string]any{
			"name": fmt.Sprint("other-", i)}}, nil)
	}
	put(w.store, "held by demo-3")
	for _, s := range []*Store{w.store, other, w.open()} {
		w.wantItem(s, "lease", "held by demo-3")
	}
}
