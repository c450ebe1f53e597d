package zookeeper

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/testing/testserver/zookeeperserver"
)

// Commit detects a key that is recreated with the same counter between its read and its multi, and a key that appears
// although it must be absent.
func TestReplacedDuringCommit(t *testing.T) {
	e := zookeeperserver.Start(t, 1)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	s, err := Open(ctx, Config{Hosts: e.Addrs(), Prefix: "/service/x"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	must := func(txn dcs.Txn) dcs.Version {
		t.Helper()
		r, err := s.Commit(ctx, txn)
		if err != nil {
			t.Fatal(err)
		}
		return r.Versions["k"]
	}
	put := dcs.Txn{Then: []dcs.Op{dcs.Put("k", []byte("v"))}}
	at := must(put)
	txns := map[string]dcs.Txn{
		"a put":                     {If: []dcs.Cond{{Key: "k", Version: at}}, Then: []dcs.Op{dcs.Put("k", []byte("w"))}},
		"a delete":                  {If: []dcs.Cond{{Key: "k", Version: at}}, Then: []dcs.Op{dcs.Delete("k")}},
		"a put of another key":      {If: []dcs.Cond{{Key: "k", Version: at}, {Key: "l"}}, Then: []dcs.Op{dcs.Put("m", nil)}},
		"a delete of an absent key": {If: []dcs.Cond{{Key: "l"}}, Then: []dcs.Op{dcs.Put("k", nil), dcs.Delete("n")}},
	}
	for name, txn := range txns {
		w, err := s.prepareCommit(txn)
		if err != nil {
			t.Fatal(err)
		}
		l, err := s.awaitSharedClient(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for i := range txn.If { // use each key's current version
			if txn.If[i].Version != dcs.Absent {
				txn.If[i].Version = must(put)
			}
		}
		prefix, nodes, err := w.readNodes(ctx, l)
		if err != nil || w.failedCondition(nodes) != nil {
			t.Fatalf("%s: %v, %v", name, err, w.failedCondition(nodes))
		}
		counter := nodes["k"].stat.Version
		must(dcs.Txn{Then: []dcs.Op{dcs.Delete("k")}})
		must(dcs.Txn{Then: []dcs.Op{dcs.Put("l", nil), dcs.Put("n", nil)}})
		for range counter { // the first put creates the key, with a counter of 1
			must(put)
		}
		now, err := getNode(ctx, l, nodes["k"].path)
		if err != nil || now.stat.Version != counter {
			t.Fatalf("%s: the counter is %+v (%v), want %d again", name, now, err, counter)
		}
		if _, done, err := w.commitMulti(ctx, l, prefix, nodes); done || err != nil {
			t.Errorf("%s: done %v, %v; want a retry", name, done, err)
		}
		for {
			_, done, err := w.attempt(ctx)
			if done {
				t.Errorf("%s: done", name)
			}
			if err != nil {
				if !errors.Is(err, dcs.ErrConflict) {
					t.Errorf("%s: %v", name, err)
				}
				break
			}
		}
		must(dcs.Txn{Then: []dcs.Op{dcs.Delete("l"), dcs.Delete("n")}})
	}
}

// The server may be lagging, so a failed condition is checked again after a barrier.
func TestConflictIsFresh(t *testing.T) {
	e := zookeeperserver.Start(t, 1)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	s, err := Open(ctx, Config{Hosts: e.Addrs(), Prefix: "/service/x"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("k", nil)}}); err != nil {
		t.Fatal(err)
	}
	w, err := s.prepareCommit(dcs.Txn{If: []dcs.Cond{{Key: "k", Version: 1}}, Then: []dcs.Op{dcs.Delete("k")}})
	if err != nil {
		t.Fatal(err)
	}
	if _, done, err := w.attempt(ctx); done || err != nil {
		t.Errorf("first attempt: done %v, %v; want a retry", done, err)
	}
	if _, done, err := w.attempt(ctx); done || !errors.Is(err, dcs.ErrConflict) {
		t.Errorf("second attempt: done %v, %v; want a conflict", done, err)
	}
}

// A deleted key with children becomes a directory, and can become a key again.
func TestDeleteKeyWithChildren(t *testing.T) {
	e := zookeeperserver.Start(t, 1)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	s, err := Open(ctx, Config{Hosts: e.Addrs(), Prefix: "/service/x"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	keys := func() (all []string) {
		snap, err := s.Read(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, it := range snap.Items {
			all = append(all, it.Key)
		}
		return all
	}
	for _, step := range []struct {
		op   dcs.Op
		cond dcs.Cond
		want int
	}{
		{dcs.Put("a", nil), dcs.Cond{Key: "a"}, 1}, {dcs.Put("a/b", nil), dcs.Cond{Key: "a/b"}, 2},
		{dcs.Delete("a"), dcs.Cond{Key: "c"}, 1}, {dcs.Put("a", nil), dcs.Cond{Key: "a"}, 2},
		{dcs.Delete("a/b"), dcs.Cond{Key: "c"}, 1},
		{dcs.Delete("a"), dcs.Cond{Key: "c"}, 0},
	} {
		if _, err := s.Commit(ctx, dcs.Txn{If: []dcs.Cond{step.cond}, Then: []dcs.Op{step.op}}); err != nil ||
			len(keys()) != step.want {
			t.Errorf("%+v: %v, and the keys are %q, want %d", step.op, err, keys(), step.want)
		}
	}
	_, err = s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("x", []byte(dirMarker))}})
	if !errors.Is(err, dcs.ErrMalformed) {
		t.Errorf("a value that is reserved as the directory marker: %v", err)
	}
	// A key that is bound to a session cannot have children.
	ses, err := s.OpenSession(ctx, 10*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if _, err = s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.PutSession("e", nil, ses.ID())}}); err != nil {
		t.Fatal(err)
	}
	_, err = s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("e/f", nil)}})
	if !errors.Is(err, dcs.ErrMalformed) && !errors.Is(err, zk.ErrNoChildrenForEphemerals) {
		t.Errorf("a key below one that is bound: %v", err)
	}
}
