package kubernetes

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
)

// A problem with one object does not make the others unreadable.
func TestPrepare(t *testing.T) {
	api := kubernetesserver.Start(t, 1)
	for name, f := range map[string]func(*world){
		"no-right-to-create": createForbidden, "object-full": objectFull, "labels-taken": labelsRemoved,
		"name-of-another": nameCollision, "other-kind": otherKind,
		"older-copy": olderCopy,
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{T: t, api: api, namespace: name}
			api.CreateNamespace(name)
			w.store = w.open()
			f(w)
		})
	}
}

// fails commits a put that must be rejected definitely and promptly.
func (w *world) fails(key, value string) error {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), time.Second)
	defer cancel()
	_, err := w.store.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put(key, []byte(value))}})
	if err == nil || errors.Is(err, dcs.ErrUnknown) {
		w.Errorf("a put of %s, which cannot be written: %v", key, err)
	}
	return err
}

// createForbidden checks that only the switchover request fails if a quota or role forbids creating its object.
func createForbidden(w *world) {
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("1")), dcs.Put("config", []byte("{}"))}})
	const role = "/apis/rbac.authorization.k8s.io/v1/namespaces/"
	w.api.MustRequest(http.MethodPatch, role+w.namespace+"/roles/member", map[string]any{"rules": []any{map[string]any{
		"apiGroups": []string{""}, "resources": []string{"endpoints", "pods"},
		"verbs": []string{"get", "list", "watch", "patch"}}}}, nil)
	for end := time.Now().Add(10 * time.Second); ; { // the server learns of the change with a delay
		ctx, cancel := context.WithTimeout(w.Context(), time.Second)
		_, err := w.store.writeObject(ctx, "-other", object{}, nil, nil)
		cancel()
		if err != nil {
			break
		}
		w.api.MustRequest(http.MethodDelete, w.path("endpoints/demo-other"), nil, nil)
		if time.Now().After(end) {
			w.Fatal("the permission is still in effect")
		}
	}
	if err := w.fails("failover", `{"member":"demo-1"}`); err != nil && !strings.Contains(err.Error(), "lacks an RBAC permission") {
		w.Errorf("the error does not give the cause: %v", err)
	}
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("2"))}})
	w.wantItem(w.open(), "lease", "2")
}

// objectFull checks the size limit. kubectl apply stores a copy of the manifest, which doubles the size of the
// settings.
func objectFull(w *world) {
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("1")), dcs.Put("config", []byte("{}"))}})
	w.annotate("endpoints/demo-config", map[string]any{"copy": strings.Repeat("x", 250<<10)})
	w.read(w.store) // as a watch does
	if err := w.fails("config", strings.Repeat("y", 20<<10)); !errors.Is(err, dcs.ErrTooLarge) {
		w.Errorf("the error is %v, want the kind %v", err, dcs.ErrTooLarge)
	}
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("2"))}})
	w.wantItem(w.open(), "config", "{}")
}

// labelsRemoved checks recovery after a manifest or a Service selector removes the labels that identify an object.
func labelsRemoved(w *world) {
	n := w.session(30 * time.Second)
	at := w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("1")), dcs.PutSession("k", nil, n.ID())}})
	take := func() {
		for _, name := range []string{"demo", "demo-sessions"} {
			w.api.MustRequest(http.MethodPatch, w.path("endpoints/"+name), map[string]any{
				"metadata": map[string]any{"labels": nil}}, nil)
		}
	}
	take()
	if it := w.wantItem(w.store, "lease", "1"); it.Version != at["lease"] {
		w.Errorf("the version is %d, and was %d", it.Version, at["lease"])
	}
	w.wantItem(w.open(), "k", "")
	take()
	w.store = w.open() // it has never seen them
	n = w.session(30 * time.Second)
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.PutSession("l", nil, n.ID())}})
	w.wantItem(w.store, "lease", "1")
	w.wantItem(w.store, "k", "")
}

// nameCollision checks clusters "demo" and "demo-config", whose object names overlap.
func nameCollision(w *world) {
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("config", []byte("{}"))}})
	before := w.annotations("endpoints/demo-config")
	var err error
	if w.store, err = Open(w.Context(), Config{Addresses: w.api.URLs(), CACert: w.api.CACert(), UseEndpoints: true,
		Token: kubernetesserver.MemberToken, Prefix: "/" + w.namespace + "/demo-config"}); err != nil {
		w.Fatal(err)
	}
	defer func() { _ = w.store.Close() }()
	if err := w.fails("lease", "1"); err != nil && !strings.Contains(err.Error(), "belongs to another cluster") {
		w.Errorf("the error does not give the cause: %v", err)
	}
	if after := w.annotations("endpoints/demo-config"); len(after) != len(before) {
		w.Errorf("the other cluster has %v now", after)
	}
}

// otherKind checks a member with a different use_endpoints, which would otherwise form its own cluster.
func otherKind(w *world) {
	for _, pod := range []string{"demo-0", "demo-1"} {
		w.api.MustRequest(http.MethodPost, w.path("pods"), map[string]any{
			"metadata": map[string]any{"name": pod, "labels": map[string]any{"cluster-name": "demo"}},
			"spec":     map[string]any{"containers": []any{map[string]any{"name": "c", "image": "none"}}},
		}, nil)
	}
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("members/demo-0", []byte("{}"))}})
	c := w.store.config
	open := func(endpoints bool, pod string) error {
		c.UseEndpoints, c.Service = endpoints, &Service{Pod: pod}
		s, err := Open(w.Context(), c)
		if err == nil {
			_ = s.Close()
		}
		return err
	}
	if err := open(false, "demo-1"); err == nil || !strings.Contains(err.Error(), "set use_endpoints to") {
		w.Errorf("another member has its keys in Endpoints: %v", err)
	}
	if err := errors.Join(open(true, "demo-1"), open(false, "demo-0")); err != nil {
		w.Errorf("no other member uses a different object kind: %v", err)
	}
}

// olderCopy checks that a root restored from a manifest or backup, whose record names a former leader, counts as
// absent.
func olderCopy(w *world) {
	var old map[string]any
	put := func(value string) dcs.Version {
		return w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte(value))}})["lease"]
	}
	put("held by demo-0")
	w.api.MustRequest(http.MethodGet, w.path("endpoints/demo"), nil, &old)
	other := w.open()
	at := put("held by demo-1")
	w.read(other)
	delete(old["metadata"].(map[string]any), "resourceVersion")
	w.api.MustRequest(http.MethodPut, w.path("endpoints/demo"), old, nil)
	for _, s := range []*Store{w.store, other, w.open()} {
		if it, exists := w.read(s).Item("lease"); exists {
			w.Errorf("the record reappeared: %s", it.Value)
		}
	}
	if again := put("held by demo-1"); again <= at {
		w.Errorf("the version %d was reused: %d", at, again)
	}
	w.wantItem(other, "lease", "held by demo-1")
}
