package dcstest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

func testCommitConditions(e *env) {
	s := e.open()
	old := e.put(s, "there", "1")
	at := e.put(s, "there", "2")
	holds := map[string][]dcs.Cond{
		"none":               nil,
		"absent":             {{Key: "gone"}},
		"at version":         {{Key: "there", Version: at}},
		"both":               {{Key: "there", Version: at}, {Key: "gone"}},
		"absent, other name": {{Key: "the"}, {Key: "there/below"}},
	}
	for name, conds := range holds {
		e.commit(s, dcs.Txn{If: conds, Then: []dcs.Op{dcs.Put("done", []byte(name))}})
		e.wantValue(s, "done", name)
		if _, err := e.tryCommit(s, dcs.Txn{If: conds}); err != nil {
			e.Errorf("a transaction without operations failed although its conditions hold (%s): %v", name, err)
		}
	}
	fails := map[string][]dcs.Cond{
		"a condition that an existing key is absent":            {{Key: "there"}},
		"a condition on an old version":                         {{Key: "there", Version: old}},
		"a condition on a version that was never issued":        {{Key: "there", Version: at + 1<<40}},
		"a condition on the version of an absent key":           {{Key: "gone", Version: at}},
		"two conditions, of which the first fails":              {{Key: "there", Version: old}, {Key: "gone"}},
		"two conditions, of which the second fails":             {{Key: "there", Version: at}, {Key: "gone", Version: at}},
		"conditions on the key to put and on a key that exists": {{Key: "undone"}, {Key: "there"}},
		"a condition on the version of a different key":         {{Key: "done", Version: at}},
	}
	for name, conds := range fails {
		e.wantCommitError(s, dcs.Txn{If: conds, Then: []dcs.Op{dcs.Put("undone", nil)}}, dcs.ErrConflict, name)
		e.wantCommitError(s, dcs.Txn{If: conds}, dcs.ErrConflict, name+", without operations")
	}
	e.wantAbsent(s, "undone", "every transaction that would put it was refused")
}

func testCommitIsAtomic(e *env) {
	s := e.open()
	e.put(s, "old", "v")
	at := e.put(s, "kept", "v")
	ended := e.openLongSession(s)
	e.mustCloseSession(ended, "at once")
	ops := []dcs.Op{dcs.Put("new", nil), dcs.Put("kept", []byte("w")), dcs.Delete("old")}
	conds := atVersion("kept", at)
	e.wantCommitError(s, dcs.Txn{If: append(conds, dcs.Cond{Key: "old"}), Then: ops}, dcs.ErrConflict,
		"a transaction with a condition that fails")
	unbound := append(slices.Clone(ops), dcs.PutSession("bound", nil, ended.ID()))
	e.wantCommitError(s, dcs.Txn{If: conds, Then: unbound}, dcs.ErrSessionLost,
		"a transaction whose last put is bound to a closed session")
	slices.Reverse(unbound)
	e.wantCommitError(s, dcs.Txn{Then: unbound}, dcs.ErrSessionLost,
		"a transaction whose first put is bound to a closed session")
	if it, _ := e.read(s).Item("kept"); len(e.read(s).Items) != 2 || it.Version != at {
		e.Errorf("rejected transactions must change nothing, but the keys are now %+v", e.read(s).Items)
	}
	e.commit(s, dcs.Txn{If: conds, Then: ops})
	e.wantValue(s, "new", "")
	e.wantValue(s, "kept", "w")
	e.wantAbsent(s, "old", "the same transaction deleted it")
}

func testCommitReturnsPutVersions(e *env) {
	s := e.open()
	e.put(s, "deleted", "v")
	ses := e.openLongSession(s)
	r := e.commit(s, dcs.Txn{Then: []dcs.Op{
		dcs.Put("a", []byte("v")), dcs.Delete("deleted"), dcs.PutSession("b", []byte("v"), ses.ID()),
		dcs.Delete("absent"),
	}})
	if got := slices.Sorted(maps.Keys(r.Versions)); !slices.Equal(got, []string{"a", "b"}) {
		e.Errorf("Result.Versions has the keys %q, want those that were put: a, b", got)
	}
	snap := e.read(s)
	for key, version := range r.Versions {
		if it, _ := snap.Item(key); version == dcs.Absent || it.Version != version {
			e.Errorf("%q was written with version %d but read with version %d", key, version, it.Version)
		}
	}
}

func testDeleteOfAbsentKey(e *env) {
	s := e.open()
	e.remove(s, "never written")
	e.put(s, "k", "v")
	e.remove(s, "k")
	e.remove(s, "k")
	e.commit(s, dcs.Txn{If: []dcs.Cond{{Key: "k"}},
		Then: []dcs.Op{dcs.Delete("k"), dcs.Delete("l"), dcs.Put("m", nil)}})
	if items := e.read(s).Items; len(items) != 1 || items[0].Key != "m" {
		e.Errorf("want only the key m, got %+v", items)
	}
}

// testVersionsAreNeverReused checks that versions are never reused, so that an old condition cannot hold by accident.
func testVersionsAreNeverReused(e *env) {
	s, other := e.open(), e.open()
	seen := make(map[dcs.Version]string)
	record := func(how string, v dcs.Version) {
		e.Helper()
		if before, ok := seen[v]; ok || v == dcs.Absent {
			e.Errorf("version %d of a put %s was already used by a put %s, or denotes an absent key", v, how, before)
		}
		seen[v] = how
	}
	for i := range 3 {
		record(fmt.Sprintf("of the same value, round %d", i), e.put(s, "k", "same"))
		record(fmt.Sprintf("of the same value again, round %d", i), e.put(other, "k", "same"))
		e.remove(s, "k")
		record(fmt.Sprintf("after a delete, round %d", i), e.put(other, "k", "same"))
		e.commit(s, dcs.Txn{Then: []dcs.Op{dcs.Delete("k"), dcs.Put("else", nil)}})
		ses := e.openLongSession(s)
		record(fmt.Sprintf("bound to a session, round %d", i), e.putWithSession(s, "k", "same", ses))
		e.mustCloseSession(ses, "at once")
		record(fmt.Sprintf("after the key was deleted with its session, round %d", i), e.put(s, "k", "same"))
		e.remove(other, "k")
	}
	e.put(s, "k", "same")
	for v, how := range seen {
		e.wantCommitError(s, dcs.Txn{If: atVersion("k", v), Then: []dcs.Op{dcs.Delete("k")}}, dcs.ErrConflict,
			"a condition on the version of a put "+how)
	}
}

// testCanceledContextSendsNothing checks that a call with a canceled context fails and sends nothing.
func testCanceledContextSendsNothing(e *env) {
	s := e.open()
	ses := e.openLongSession(s)
	ctx, cancel := context.WithCancel(e.baseContext())
	cancel()
	for _, c := range allCalls(s, ses) {
		if err := c.do(ctx); err == nil && c.name != "Watch" {
			e.Errorf("%s with a canceled context returned no error", c.name)
		} else if isRejection(err) {
			e.Errorf("%s with a canceled context returned ErrConflict or ErrSessionLost: %v", c.name, err)
		}
	}
	e.mustRenew(ses, "after a Close with a canceled context")
	e.wantAbsent(s, "k", "the context of its Commit was already canceled")
}

// testCanceledCallsDoNotAffectOthers checks that canceled calls, such as those of an HTTP client that disconnects, affect
// neither other calls nor the session, even on a shared connection.
func testCanceledCallsDoNotAffectOthers(e *env) {
	s := e.open()
	ses := e.openLongSession(s)
	done := make(chan struct{})
	e.concurrently(2, func(i int) error {
		if i == 0 {
			return e.generateLoad(s, "busy", done)
		}
		defer close(done)
		for i := range 200 {
			ctx, cancel := context.WithCancel(e.baseContext())
			time.AfterFunc(time.Duration(i%20)*100*time.Microsecond, cancel)
			if i%2 == 0 {
				_, _ = s.Read(ctx)
			} else {
				_, _ = s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("given up", nil)}})
			}
			cancel()
		}
		return nil
	})
	e.mustRenew(ses, "after other calls were canceled")
}
