package dcstest

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/pgregent/pgregent/dcs"
)

func testUnusualKeyNames(e *env) {
	s, other := e.open(), e.open()
	names := []string{
		"plain", "members/pg1", "members/pg1/x", "with space", " lead", "trail ", "per%cent", "%2F", "%", "a+b",
		"q?x=1&y=2",
		"#hash", "semi;colon", "comma,", "quote\"'`", "back\\slash", "dots.in.name", ".hidden", "end.", "UPPER",
		"upper",
		"(brackets)[]{}<>", "ünïcödé", "日本/東京", "🙂", "~tilde", "@at", "$dollar", "star*", "a:b", "-", "_", "0",
		strings.Repeat("long", 40),
	}
	for _, name := range names {
		e.put(s, name, "value of "+name)
	}
	snap := e.read(other)
	if len(snap.Items) != len(names) {
		e.Errorf("%d keys were put, Read shows %d", len(names), len(snap.Items))
	}
	for _, name := range names {
		it, ok := snap.Item(name)
		if !ok || string(it.Value) != "value of "+name {
			e.Errorf("the key %q reads as %q (exists: %v)", name, it.Value, ok)
			continue
		}
		_, err := e.tryCommit(other, dcs.Txn{If: atVersion(name, it.Version), Then: []dcs.Op{dcs.Delete(name)}})
		if err != nil {
			e.Errorf("deleting the key %q at the version read: %v", name, err)
		}
	}
	if left := e.read(s).Items; len(left) != 0 {
		e.Errorf("%d keys remain after all were deleted; the first is %q", len(left), left[0].Key)
	}
}

func testUnusualValues(e *env) {
	s, other := e.open(), e.open()
	all := make([]byte, 256)
	for i := range all {
		all[i] = byte(i)
	}
	values := map[string][]byte{
		"nil": nil, "empty": {}, "zero byte": {0}, "newline": {'\n'}, "all bytes": all, "not utf-8": {0xff, 0xfe, 0xc0},
		"json": []byte(`{"a":"\u0000<>&"}`), "100 kB": bytes.Repeat(all, 400),
	}
	for name, v := range values {
		if limit := s.Limits().MaxValue; limit > 0 && len(v) > limit {
			e.Errorf("Limits().MaxValue is %d; a store for pgregent must accept 100 kB", limit)
			continue
		}
		e.commit(s, dcs.Txn{Then: []dcs.Op{dcs.Put("k", v)}})
		it, ok := e.read(other).Item("k")
		if !ok || !bytes.Equal(it.Value, v) {
			e.Errorf("%s: wrote %d bytes, read %d (exists: %v), equal: %v", name, len(v), len(it.Value), ok,
				bytes.Equal(it.Value, v))
		}
	}
	ses := e.openLongSession(s)
	e.putWithSession(s, "k", "", ses)
	if it, ok := e.read(other).Item("k"); !ok || len(it.Value) != 0 || it.Session != ses.ID() {
		e.Errorf("an empty value bound to a session reads as %+v (exists: %v)", it, ok)
	}
}

// testLimitsAreAccurate checks that the stated limits are accepted, and that exceeding one returns ErrTooLarge and
// changes nothing.
func testLimitsAreAccurate(e *env) {
	s := e.open()
	l := s.Limits()
	if l.MinTTL < 0 || l.MaxValue < 0 || l.MaxOps < 0 || l.MaxExpiryDelay < 0 {
		e.Fatalf("Limits has a negative value: %+v", l)
	}
	if l.MaxValue > 0 {
		e.put(s, "k", strings.Repeat("x", l.MaxValue))
		e.wantCommitError(s, dcs.Txn{Then: []dcs.Op{dcs.Put("k", make([]byte, l.MaxValue+1))}}, dcs.ErrTooLarge,
			"a value of MaxValue+1 bytes")
		if it, _ := e.read(s).Item("k"); len(it.Value) != l.MaxValue {
			e.Errorf("a value of MaxValue = %d bytes reads as %d bytes", l.MaxValue, len(it.Value))
		}
		e.remove(s, "k")
	}
	if l.MaxOps > 0 {
		var txn dcs.Txn
		for i := range l.MaxOps {
			key := "many/" + strings.Repeat("x", i/26) + string(rune('a'+i%26))
			if i%2 == 0 {
				txn.If = append(txn.If, dcs.Cond{Key: key})
			} else {
				txn.Then = append(txn.Then, dcs.Put(key, []byte("v")))
			}
		}
		e.commit(s, txn)
		txn.If = append(txn.If, dcs.Cond{Key: "one more"})
		for i := range txn.Then {
			txn.Then[i].Value = []byte("w")
		}
		e.wantCommitError(s, txn, dcs.ErrTooLarge, "a transaction of MaxOps+1 conditions and operations")
		e.wantValue(s, txn.Then[0].Key, "v")
	}
}

func testPrefixesAreIsolated(e *env) {
	names := []string{"/a", "/ab", "/a-", "/a.b", "/b", "/a b"}
	stores := e.openForEachPrefixSuffix(names)
	for i, name := range names {
		// The condition that the key is absent must hold, although a key of the same name exists under the other
		// prefixes.
		e.commit(stores[i], dcs.Txn{If: []dcs.Cond{{Key: "k"}}, Then: []dcs.Op{dcs.Put("k", []byte(name))}})
	}
	for i, name := range names {
		items := e.read(stores[i]).Items
		if len(items) != 1 || items[0].Key != "k" || string(items[0].Value) != name {
			e.Errorf("the prefix %q has %d keys, want 1: %+v", name, len(items), items)
		}
	}
	ses := e.openLongSession(stores[0])
	e.putWithSession(stores[0], "bound", "v", ses)
	e.remove(stores[0], "k")
	e.mustCloseSession(ses, "while other prefixes have keys")
	for i := range names {
		if got := len(e.read(stores[i]).Items); (got == 1) != (i > 0) || got > 1 {
			e.Errorf("after the first prefix was emptied, the prefix %q shows %d keys", names[i], got)
		}
	}
	if above := e.read(e.open()).Items; len(above) != len(names)-1 || above[0].Key != "a b/k" {
		e.Errorf("the parent prefix has %d keys, want those of its %d children: %+v", len(above), len(names)-1, above)
	}
}

// testPrefixesDoNotConflict checks that clusters with different prefixes can write keys of the same name without
// conflicts.
func testPrefixesDoNotConflict(e *env) {
	names := []string{"/a", "/ab", "/a/b", "/b"}
	stores := e.openForEachPrefixSuffix(names)
	e.concurrently(len(names), func(i int) error {
		var at dcs.Version
		for n := range 25 {
			r, err := e.tryCommit(stores[i], dcs.Txn{If: atVersion("k", at),
				Then: []dcs.Op{dcs.Put("k", fmt.Append(nil, n))}})
			if err != nil {
				return fmt.Errorf("write %d under %q, which has no other writer: %w", n+1, names[i], err)
			}
			at = r.Versions["k"]
		}
		return nil
	})
	for i, name := range names {
		if it, ok := e.read(stores[i]).Item("k"); !ok || string(it.Value) != "24" {
			e.Errorf("below %q the key has the value %q (exists: %v), want 24", name, it.Value, ok)
		}
	}
}

// testReadReturnsManyKeys checks that Read returns all keys of a large prefix.
func testReadReturnsManyKeys(e *env) {
	s := e.open()
	const keys, batch = 320, 8
	value := strings.Repeat("v", 1000)
	for from := 0; from < keys; from += batch {
		var txn dcs.Txn
		for i := from; i < from+batch; i++ {
			txn.Then = append(txn.Then, dcs.Put(fmt.Sprintf("members/%03d", i), []byte(value)))
		}
		e.commit(s, txn)
	}
	items := e.read(s).Items
	if len(items) != keys {
		e.Fatalf("%d keys were put, Read shows %d", keys, len(items))
	}
	for i, it := range items {
		if it.Key != fmt.Sprintf("members/%03d", i) || string(it.Value) != value {
			e.Fatalf("Read returned a wrong key or value at index %d: the key %q with %d bytes", i, it.Key, len(it.Value))
		}
	}
}
