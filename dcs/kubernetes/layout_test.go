package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
)

// world is a cluster named demo in its own namespace, with two Pods.
type world struct {
	*testing.T
	api       *kubernetesserver.Cluster
	namespace string
	store     *Store
}

// The objects are compatible with Patroni members and Kubernetes Services.
func TestObjects(t *testing.T) {
	api := kubernetesserver.Start(t, 1)
	for name, f := range map[string]func(*world){
		"as-patroni-writes-them":  objectsWritten,
		"as-patroni-reads-them":   objectsRead,
		"leader-of-patroni":       foreignLeader,
		"same-name-with-patroni":  sameName,
		"small-leader-object":     leaderObjectStaysSmall,
		"edited-and-changed-back": editedAndChangedBack,
		"renewed-by-writes":       renewedByWrites,
		"sessions-that-end":       sessionsEnd,
		"decided-and-not-written": halfWritten,
		"pods":                    membersInPods,
		"late-write-to-a-pod":     lateMember,
		"all-deleted":             objectsDeleted,
		"service-follows":         serviceFollows,
		"label-refused":           labelRefused,
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{T: t, api: api, namespace: name}
			api.CreateNamespace(name)
			for _, pod := range []string{"demo-0", "demo-1"} {
				api.MustRequest(http.MethodPost, w.path("pods"), map[string]any{
					"metadata": map[string]any{"name": pod, "labels": map[string]any{"cluster-name": "demo"}},
					"spec":     map[string]any{"containers": []any{map[string]any{"name": "c", "image": "none"}}},
				}, nil)
			}
			w.store = w.open()
			f(w)
		})
	}
}

func (w *world) path(rest string) string { return "namespaces/" + w.namespace + "/" + rest }

// open opens another Store for the cluster.
func (w *world) open() *Store { return w.openWith(Config{}) }

func (w *world) openWith(c Config) *Store {
	w.Helper()
	c.Addresses, c.CACert, c.Token = w.api.URLs(), w.api.CACert(), kubernetesserver.MemberToken
	c.Prefix, c.UseEndpoints = "/"+w.namespace+"/demo", true
	if c.Logger == nil {
		c.Logger = slog.New(slog.NewTextHandler(w.Output(), nil))
	}
	s, err := Open(w.Context(), c)
	if err != nil {
		w.Fatal(err)
	}
	w.Cleanup(func() { _ = s.Close() })
	return s
}

// annotations returns an object's annotations as other clients see them.
func (w *world) annotations(path string) map[string]string {
	w.Helper()
	var o object
	w.api.MustRequest(http.MethodGet, w.path(path), nil, &o)
	return o.Metadata.Annotations
}

// annotate writes annotations as another client.
func (w *world) annotate(path string, annotations map[string]any) {
	w.Helper()
	body := map[string]any{"metadata": map[string]any{"annotations": annotations,
		"labels": map[string]any{"cluster-name": "demo"}}}
	if err := w.api.Request(http.MethodPatch, w.path(path), body, nil); err != nil {
		kind, name, _ := strings.Cut(path, "/")
		body["metadata"].(map[string]any)["name"] = name
		w.api.MustRequest(http.MethodPost, w.path(kind), body, nil)
	}
}

func (w *world) commit(txn dcs.Txn) map[string]dcs.Version {
	w.Helper()
	r, err := w.store.Commit(w.Context(), txn)
	if err != nil {
		w.Fatalf("Commit: %v", err)
	}
	return r.Versions
}

func (w *world) session(ttl time.Duration) dcs.Session {
	w.Helper()
	n, err := w.store.OpenSession(w.Context(), ttl)
	if err != nil {
		w.Fatal(err)
	}
	return n
}

func (w *world) read(s *Store) dcs.Snapshot {
	w.Helper()
	snap, err := s.Read(w.Context())
	if err != nil {
		w.Fatal(err)
	}
	return snap
}

func (w *world) wantItem(s *Store, key, want string) dcs.Item {
	w.Helper()
	it, ok := w.read(s).Item(key)
	if !ok || string(it.Value) != want {
		w.Errorf("%s is %q (exists: %v), want %s", key, it.Value, ok, want)
	}
	return it
}

// wantAnnotations asserts the given annotations. An empty value means absent.
func (w *world) wantAnnotations(path string, want map[string]string) {
	w.Helper()
	got := w.annotations(path)
	for name, text := range want {
		if got[name] != text {
			w.Errorf("%s has the annotation %s: %q, want %q", path, name, got[name], text)
		}
	}
}

// patroniKeys returns all of Patroni's keys, with values that their annotations reproduce exactly.
func patroniKeys() map[string]string {
	return map[string]string{
		"status":   `{"optime":50331784,"slots":{"demo_1":50331784},"retain_slots":["demo_0"]}`,
		"failsafe": `{"demo-0":"http://10.0.0.1:8008/patroni"}`, "config": `{"ttl":30}`,
		"initialize": "7711086890896456014", "history": `[[1,24,"x"]]`,
		"sync":     `{"leader":"demo-0","quorum":0,"sync_standby":"demo-1"}`,
		"failover": `{"leader":"demo-0","member":"demo-1"}`,
	}
}

func objectsWritten(w *world) {
	n := w.session(8 * time.Second)
	txn := dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte(`{"epoch":1}`)), dcs.PutSession("leader", []byte("demo-0"),
		n.ID()), dcs.PutSession("members/demo-0", []byte(`{"role":"primary"}`), n.ID())}}
	for key, value := range patroniKeys() {
		txn.Then = append(txn.Then, dcs.Put(key, []byte(value)))
	}
	w.commit(txn)
	w.wantAnnotations("endpoints/demo", map[string]string{"leader": "demo-0", "ttl": "8", "transitions": "0",
		"lease": `{"epoch":1}`, "optime": "50331784", "slots": `{"demo_1":50331784}`, "retain_slots": `["demo_0"]`,
		"failsafe": patroniKeys()["failsafe"]})
	w.wantAnnotations("endpoints/demo-config", map[string]string{"config": `{"ttl":30}`,
		"initialize": "7711086890896456014", "history": `[[1,24,"x"]]`})
	w.wantAnnotations("endpoints/demo-sync", map[string]string{"leader": "demo-0", "quorum": "0",
		"sync_standby": "demo-1"})
	w.wantAnnotations("endpoints/demo-failover", map[string]string{"leader": "demo-0", "member": "demo-1",
		"scheduled_at": ""})
	w.wantAnnotations("pods/demo-0", map[string]string{"status": `{"role":"primary"}`})

	before := w.annotations("endpoints/demo")
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte(`{"epoch":1,"counter":2}`))}})
	after := w.annotations("endpoints/demo")
	if before[annotationRenewTime] == after[annotationRenewTime] || before[annotationAcquireTime] != after[annotationAcquireTime] {
		w.Errorf("a renewal of the lease changed %s to %s, and %s to %s", before[annotationRenewTime], after[annotationRenewTime],
			before[annotationAcquireTime], after[annotationAcquireTime])
	}
	other := w.open()
	if it := w.wantItem(other, "leader", "demo-0"); it.Session != n.ID() {
		w.Errorf("after a renewal the leader is bound to %q", it.Session)
	}
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("failover", []byte("{}")), dcs.Delete("leader"), dcs.Delete("sync")}})
	w.wantAnnotations("endpoints/demo-failover", map[string]string{"leader": "", "member": ""})
	w.wantAnnotations("endpoints/demo", map[string]string{"leader": ""})
	w.wantItem(other, "failover", "{}")
	if _, exists := w.read(other).Item("sync"); exists {
		w.Error("the sync key still exists after its deletion")
	}
}

func objectsRead(w *world) {
	for key, p := range knownLocations {
		value, ok := patroniKeys()[key]
		if !ok {
			continue
		}
		set := make(map[string]any)
		for name, text := range p.encode([]byte(value)) {
			if text != nil {
				set[name] = *text
			}
		}
		w.annotate("endpoints/demo"+p.objectSuffix, set)
	}
	w.annotate("pods/demo-1", map[string]any{"status": `{"role":"replica"}`})
	all := patroniKeys()
	all["members/demo-1"] = `{"role":"replica"}`
	for key, value := range all {
		was := w.wantItem(w.store, key, value)
		if key == "members/demo-1" {
			continue
		}
		w.commit(dcs.Txn{If: []dcs.Cond{{Key: key, Version: was.Version}},
			Then: []dcs.Op{dcs.Put(key, []byte(value))}})
		if now := w.wantItem(w.store, key, value); now.Version == was.Version {
			w.Errorf("%s was rewritten with the same version", key)
		}
	}
}

// leaderObjectStaysSmall checks that the keys of other objects add nothing to the leader object, which every member
// receives with each renewal.
func leaderObjectStaysSmall(w *world) {
	renewal := dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("1"))}}
	w.commit(renewal)
	before := fmt.Sprint(w.annotations("endpoints/demo"))
	keys := []string{"config", "initialize", "history", "sync", "failover", "config_author", "seen_members", "backups"}
	versions := make(map[string]dcs.Version)
	for _, key := range keys {
		maps.Copy(versions, w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put(key, []byte(`{"a": 1}`))}}))
	}
	w.commit(renewal)
	if after := fmt.Sprint(w.annotations("endpoints/demo")); len(after) != len(before) {
		w.Errorf("the leader object grew from %s to %s", before, after)
	}
	other := w.open()
	for _, key := range keys {
		if it := w.wantItem(other, key, `{"a": 1}`); it.Version != versions[key] {
			w.Errorf("%s has the version %d, but was put at %d", key, it.Version, versions[key])
		}
	}
}

// editedAndChangedBack checks that a key does not regain its version when another program restores its value. A
// condition on that version would hold although the key had changed in between.
func editedAndChangedBack(w *world) {
	put := dcs.Txn{Then: []dcs.Op{dcs.Put("sync", []byte(`{"leader":"demo-0"}`))}}
	first := w.commit(put)["sync"]
	for _, leader := range []string{"demo-1", "demo-0"} {
		w.annotate("endpoints/demo-sync", map[string]any{"leader": leader})
		w.read(w.store)
		w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte(leader))}})
	}
	if it := w.wantItem(w.open(), "sync", `{"leader":"demo-0"}`); it.Version == first {
		w.Error("the key has regained its old version")
	}
	if again := w.commit(put)["sync"]; w.wantItem(w.open(), "sync", `{"leader":"demo-0"}`).Version != again {
		w.Error("the key does not have the version of its last put")
	}
}

// record returns the annotations that a Patroni leader writes.
func record(name, renewal string) map[string]any {
	return map[string]any{"leader": name, "ttl": "2", "acquireTime": "a", "renewTime": renewal, "transitions": "3"}
}

// foreignLeader checks that a Patroni leader expires when it stops renewing.
func foreignLeader(w *world) {
	w.annotate("endpoints/demo", record("demo-1", "1"))
	first := w.wantItem(w.store, "leader", "demo-1")
	if !strings.HasPrefix(first.Session, patroniSessionPrefix) {
		w.Errorf("a Patroni leader key is bound to %q", first.Session)
	}
	wake, err := w.store.Watch(w.Context(), "leader")
	if err != nil {
		w.Fatal(err)
	}
	<-wake
	began := time.Now()
	w.annotate("endpoints/demo", record("demo-1", "2"))
	if now := w.wantItem(w.store, "leader", "demo-1"); now.Version != first.Version {
		w.Error("a renewal by a Patroni leader counts as a leader change")
	}
	take := dcs.Txn{If: []dcs.Cond{{Key: "leader"}}, Then: []dcs.Op{dcs.Put("leader", []byte("demo-0"))}}
	if _, err := w.store.Commit(w.Context(), take); !errors.Is(err, dcs.ErrConflict) {
		w.Errorf("replacing a live leader: %v", err)
	}
	for exists := true; exists; { // read only when notified
		<-wake
		_, exists = w.read(w.store).Item("leader")
	}
	if passed := time.Since(began); passed < 2*time.Second {
		w.Errorf("the leader key expired %v after a renewal for 2 s", passed)
	}
	w.commit(take)
	w.wantAnnotations("endpoints/demo", map[string]string{"leader": "demo-0", "transitions": "4"})
}

// renewedByWrites checks that lease renewals and member key writes keep sessions alive, which expire when they stop.
func renewedByWrites(w *world) {
	other := w.open()
	for key, sign := range map[string]string{"leader": "lease", "members/demo-1": "members/demo-1"} {
		n := w.session(2 * time.Second)
		w.commit(dcs.Txn{Then: []dcs.Op{dcs.PutSession(key, []byte("demo-1"), n.ID())}})
		began, last := time.Now(), time.Now()
		for i := 0; time.Since(began) < 5*time.Second; i++ {
			last = time.Now()
			op := dcs.Put(sign, fmt.Appendf(nil, `{"counter":%d}`, i))
			if sign == key {
				op.Session = n.ID()
			}
			w.commit(dcs.Txn{Then: []dcs.Op{op}})
			if ago, ok := n.SinceRenewal(); !ok || ago > time.Since(last) {
				w.Errorf("%s: the session was renewed %v ago", key, ago)
			}
			if it, exists := w.read(other).Item(key); !exists || it.Session != n.ID() {
				w.Fatalf("%s expired after %v of writes", key, time.Since(began))
			}
			<-time.After(100 * time.Millisecond) // paces the writes
		}
		for exists := true; exists; <-time.After(100 * time.Millisecond) {
			_, exists = w.read(other).Item(key)
		}
		if passed := time.Since(last); passed < 2*time.Second || passed > 6*time.Second {
			w.Errorf("%s remained for %v after the last write", key, passed)
		}
	}
}

// sessionsEnd checks that the expiry of a session is logged only if it had keys. Every member replaces a session at
// startup.
func sessionsEnd(w *world) {
	var log bytes.Buffer
	other := w.openWith(Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	replaced, lost := w.session(time.Second), w.session(time.Second)
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.PutSession("members/demo-1", []byte("{}"), lost.ID()),
		dcs.PutSession("members/demo-2", []byte("{}"), lost.ID())}})
	for began := time.Now(); w.annotations("endpoints/demo-sessions")[replaced.ID()]+
		w.annotations("endpoints/demo-sessions")[lost.ID()] != ""; <-time.After(100 * time.Millisecond) {
		if w.read(other); time.Since(began) > 20*time.Second {
			w.Fatal("the keys did not expire")
		}
	}
	if text := log.String(); strings.Contains(text, replaced.ID()) || !strings.Contains(text, lost.ID()) ||
		!strings.Contains(text, "[members/demo-1 members/demo-2]") {
		w.Errorf("log:\n%s", text)
	}
}

// sameName checks a leader that changes from pgregent to Patroni under the same name.
func sameName(w *world) {
	n := w.session(time.Second)
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.PutSession("leader", []byte("demo-0"), n.ID())}})
	ours := w.wantItem(w.store, "leader", "demo-0")
	w.annotate("endpoints/demo", map[string]any{"renewTime": "by Patroni", "ttl": "30"})
	patroniItem := w.wantItem(w.store, "leader", "demo-0")
	if patroniItem.Session == ours.Session || patroniItem.Version == ours.Version {
		w.Errorf("the leader key is still bound to our session after Patroni acquired it: %+v", patroniItem)
	}
	if err := n.Close(w.Context()); err != nil {
		w.Fatal(err)
	}
	w.wantItem(w.store, "leader", "demo-0")
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("x", nil)}}) // removes the keys of the expired session
	w.wantItem(w.store, "leader", "demo-0")
}

// halfWritten checks a commit whose writer died before updating the other objects. It is visible to all, and the next
// reader completes it.
func halfWritten(w *world) {
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("sync", []byte(`{"leader":"demo-0"}`))}})
	c, err := w.store.refreshView(w.Context())
	if err != nil {
		w.Fatal(err)
	}
	ops := []dcs.Op{dcs.Put("lease", []byte("2")), dcs.Put("sync", []byte(`{"leader":"demo-1"}`)),
		dcs.Put("config", []byte("{}"))}
	next, change := w.store.planLeaderObjectUpdate(c, ops, make(map[string]uint64))
	change[txnLogAnnotation] = new(next.encode())
	if _, err := w.store.writeObject(w.Context(), leaderObjectSuffix, c.objects[leaderObjectSuffix], change, nil); err != nil {
		w.Fatal(err)
	}
	w.wantAnnotations("endpoints/demo-sync", map[string]string{"leader": "demo-0"})
	late := map[string]*string{"leader": new("demo-0")}
	other := w.open()
	w.wantItem(other, "sync", `{"leader":"demo-1"}`)
	w.wantItem(other, "config", "{}")
	w.wantAnnotations("endpoints/demo-sync", map[string]string{"leader": "demo-1"})
	w.wantAnnotations("endpoints/demo-config", map[string]string{"config": "{}"})
	if _, err := w.store.writeObject(w.Context(), syncSuffix, c.objects[syncSuffix], late, nil); !errors.Is(err, errObjectModified) {
		w.Errorf("a delayed write by the failed member: %v", err)
	}
}

func membersInPods(w *world) {
	n := w.session(30 * time.Second)
	key := "members/demo-0"
	first := w.commit(dcs.Txn{Then: []dcs.Op{dcs.PutSession(key, []byte("{}"), n.ID())}})[key]
	other := w.open()
	if it := w.wantItem(other, key, "{}"); it.Session != n.ID() || it.Version != first {
		w.Errorf("the member is %+v, put at version %d", it, first)
	}
	before := w.annotations("endpoints/demo-sessions")
	again := dcs.Txn{If: []dcs.Cond{{Key: key}}, Then: []dcs.Op{dcs.Put(key, nil)}}
	if _, err := w.store.Commit(w.Context(), again); !errors.Is(err, dcs.ErrConflict) {
		w.Errorf("a condition on a member's key: %v", err)
	}
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.PutSession(key, []byte(`{"a":1}`), n.ID())}})
	w.wantItem(other, key, `{"a":1}`)
	if err := w.api.Request(http.MethodGet, w.path("endpoints/demo"), nil, nil); err == nil {
		w.Error("writing a member key created the leader object, which wakes all watches")
	}
	if !maps.Equal(before, w.annotations("endpoints/demo-sessions")) {
		w.Error("writing a member key changed the sessions")
	}
	if err := n.Close(w.Context()); err != nil {
		w.Fatal(err)
	}
	if _, exists := w.read(other).Item(key); exists {
		w.Error("the member key remains after its session was closed")
	}
}

// lateMember checks an abandoned request that arrives after a newer one.
func lateMember(w *world) {
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("members/demo-0", []byte("1"))}})
	old := w.store.cachedView
	w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("members/demo-0", []byte("2"))}})
	_, err := w.store.writeMemberKey(w.Context(), old, dcs.Put("members/demo-0", []byte("late")), make(map[string]uint64))
	if !errors.Is(err, errObjectModified) {
		w.Errorf("a late write: %v", err)
	}
	w.wantItem(w.store, "members/demo-0", "2")
}

// objectsDeleted checks that no version or condition survives the deletion of the objects, as by "patronictl remove".
func objectsDeleted(w *world) {
	at := w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("1")), dcs.Put("config", []byte("{}"))}})
	w.api.MustRequest(http.MethodDelete, w.path("endpoints"), nil, nil)
	if snap := w.read(w.store); len(snap.Items) != 0 {
		w.Errorf("keys remain after everything was deleted: %+v", snap.Items)
	}
	again := w.commit(dcs.Txn{Then: []dcs.Op{dcs.Put("lease", []byte("1")), dcs.Put("config", []byte("{}"))}})
	if again["lease"] <= at["lease"] || again["config"] <= at["config"] {
		w.Errorf("the versions %v were reused: %v", at, again)
	}
	w.api.MustRequest(http.MethodDelete, w.path("endpoints/demo"), nil, nil)
	ctx, cancel := context.WithTimeout(w.Context(), 5*time.Second)
	defer cancel()
	if _, err := w.store.Commit(ctx, dcs.Txn{If: []dcs.Cond{{Key: "lease", Version: again["lease"]}},
		Then: []dcs.Op{dcs.Put("lease", []byte("2"))}}); !errors.Is(err, dcs.ErrConflict) {
		w.Errorf("a condition on a key whose object was deleted: %v", err)
	}
}

// serviceFollows checks that the write of the leader key also sets or clears the Endpoints' address, and that Pod
// labels are written with the member keys.
func serviceFollows(w *world) {
	w.store = w.openWith(Config{
		Service: &Service{Pod: "demo-0", IP: "10.0.0.7", Ports: []Port{{Name: "postgresql", Port: 5432}}},
		Label: func(member []byte, isLeader bool) map[string]string {
			return map[string]string{"example.org/role": strings.Trim(string(member), `"`), "is-leader": strings.Repeat("y",
				map[bool]int{true: 1}[isLeader])}
		},
	})
	wantAddress := func(want, when string) {
		w.Helper()
		var got struct {
			Subsets []struct{ Addresses []struct{ IP string } }
		}
		w.api.MustRequest(http.MethodGet, w.path("endpoints/demo"), nil, &got)
		var all []string
		for _, s := range got.Subsets {
			for _, a := range s.Addresses {
				all = append(all, a.IP)
			}
		}
		if strings.Join(all, " ") != want {
			w.Errorf("%s the Service has the addresses %q, want %q", when, all, want)
		}
	}
	wantLabels := func(role, isLeader string) {
		w.Helper()
		var pod object
		w.api.MustRequest(http.MethodGet, w.path("pods/demo-0"), nil, &pod)
		if l := pod.Metadata.Labels; l["example.org/role"] != role || l["is-leader"] != isLeader {
			w.Errorf("the Pod has the labels %v, want the role %q and the leader label %q", l, role, isLeader)
		}
	}
	n := w.session(30 * time.Second)
	lease, gone := dcs.Put("lease", []byte("1")), map[string]any{"subsets": nil}
	w.commit(dcs.Txn{Then: []dcs.Op{lease, dcs.PutSession("members/demo-0", []byte(`"a"`), n.ID())}})
	wantAddress("", "without a leader")
	wantLabels("a", "")
	w.commit(dcs.Txn{Then: []dcs.Op{lease, dcs.PutSession("leader", []byte("demo-0"), n.ID())}})
	wantAddress("10.0.0.7", "with a leader")
	w.api.MustRequest(http.MethodPatch, w.path("endpoints/demo"), gone, nil)
	wantAddress("", "emptied externally")
	w.commit(dcs.Txn{Then: []dcs.Op{lease, dcs.PutSession("members/demo-0", []byte(`"b"`), n.ID())}})
	wantAddress("10.0.0.7", "after a renewal")
	wantLabels("b", "y")
	w.commit(dcs.Txn{Then: []dcs.Op{lease, dcs.Delete("leader"), dcs.Put("members/demo-0", []byte(`""`))}})
	wantAddress("", "after a release")
	wantLabels("", "")
}

// A large log is compressed and decodes to the same value.
//
//make:ci
func TestTxnLog(t *testing.T) {
	value := []byte(strings.Repeat("x", 2*compressThreshold))
	b := txnLog{Last: 7, Keys: map[string]txnLogEntry{"k": {Version: 7, Value: &value}}}
	text := b.encode()
	got, err := decodeTxnLog(text)
	if err != nil || len(text) > compressThreshold {
		t.Fatalf("%d bytes, error %v", len(text), err)
	}
	want, _ := json.Marshal(b)
	if have, _ := json.Marshal(got); string(have) != string(want) {
		t.Errorf("the transaction log is %s", have)
	}
	for _, bad := range []string{"?", "{", "H4sI"} {
		if _, err := decodeTxnLog(bad); err == nil {
			t.Errorf("the invalid log %q was accepted", bad)
		}
	}
}
