package dcstest

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

const (
	racers = 5
	rounds = 20
)

// concurrently runs f(0) to f(n-1) in parallel and waits for them. f returns an error, because only the case's own
// goroutine may fail the test.
func (e *env) concurrently(n int, f func(i int) error) {
	e.Helper()
	errs := make([]error, n)
	start := make(chan struct{})
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			<-start
			errs[i] = f(i)
		})
	}
	close(start)
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		e.Fatal(err)
	}
}

// raceCommits commits one transaction per store concurrently, and asserts that exactly one succeeds and the others
// conflict. It returns the winner and its result.
func (e *env) raceCommits(what string, stores []dcs.Store, txn func(i int) dcs.Txn) (winner int, r dcs.Result) {
	e.Helper()
	results := make([]dcs.Result, len(stores))
	won := make([]bool, len(stores))
	e.concurrently(len(stores), func(i int) error {
		var err error
		results[i], err = e.tryCommit(stores[i], txn(i))
		won[i] = err == nil
		if err != nil && !errors.Is(err, dcs.ErrConflict) {
			return fmt.Errorf("%s: concurrent client %d: %w", what, i+1, err)
		}
		return nil
	})
	winner = -1
	for i := range won {
		switch {
		case !won[i]:
		case winner < 0:
			winner = i
		default:
			e.Fatalf("%s: the conflicting transactions of clients %d and %d both succeeded", what, winner+1, i+1)
		}
	}
	if winner < 0 {
		e.Fatalf("%s: all %d concurrent transactions were rejected; exactly one must succeed", what, len(stores))
	}
	return winner, results[winner]
}

func testOneConcurrentCreateWins(e *env) {
	stores := e.openMany(racers)
	for round := range rounds {
		what := fmt.Sprintf("round %d", round+1)
		winner, _ := e.raceCommits(what, stores, func(i int) dcs.Txn {
			return dcs.Txn{If: []dcs.Cond{{Key: "k"}}, Then: []dcs.Op{dcs.Put("k", fmt.Appendf(nil, "racer %d", i))}}
		})
		e.wantValue(stores[round%racers], "k", fmt.Sprintf("racer %d", winner))
		e.remove(stores[winner], "k")
	}
}

func testOneConcurrentUpdateWins(e *env) {
	e.raceUpdates(racers, func(round int) bool { return round < rounds })
}

// testOneOfTwoUpdatesWinsEveryRound runs two racers for a thousand rounds, or as many as Harness.RaceDuration allows.
func testOneOfTwoUpdatesWinsEveryRound(e *env) {
	end := time.Now().Add(e.h.RaceDuration)
	e.raceUpdates(2, func(round int) bool { return round < 1000 && (round < 50 || time.Now().Before(end)) })
}

// raceUpdates lets n racers compare-and-swap the same version, round after round.
func (e *env) raceUpdates(n int, more func(round int) bool) {
	e.Helper()
	stores := e.openMany(n)
	version := e.put(stores[0], "k", "begin")
	seen := map[dcs.Version]bool{version: true}
	for round := 0; more(round); round++ {
		what := fmt.Sprintf("round %d", round+1)
		winner, r := e.raceCommits(what, stores, func(i int) dcs.Txn {
			return dcs.Txn{If: atVersion("k", version), Then: []dcs.Op{dcs.Put("k", fmt.Appendf(nil, "%d %d", round, i))}}
		})
		version = r.Versions["k"]
		if seen[version] {
			e.Fatalf("%s: version %d was reused", what, version)
		}
		seen[version] = true
		if round < rounds || round%10 == 0 {
			e.wantValue(stores[(winner+1)%n], "k", fmt.Sprintf("%d %d", round, winner))
		}
	}
}

func testOneConcurrentTwoKeyCommitWins(e *env) {
	stores := e.openMany(racers)
	var lease, leader dcs.Version
	for round := range rounds {
		what := fmt.Sprintf("round %d", round+1)
		_, r := e.raceCommits(what, stores, func(i int) dcs.Txn {
			value := fmt.Appendf(nil, "racer %d", i)
			conds := []dcs.Cond{{Key: "lease", Version: lease}, {Key: "leader", Version: leader}}
			ops := []dcs.Op{dcs.Put("lease", value), dcs.Put("leader", value)}
			if i%2 == 1 { // the order of keys must not matter or cause a deadlock
				conds[0], conds[1], ops[0], ops[1] = conds[1], conds[0], ops[1], ops[0]
			}
			return dcs.Txn{If: conds, Then: ops}
		})
		lease, leader = r.Versions["lease"], r.Versions["leader"]
	}
}

func testOneConcurrentSessionPutWins(e *env) {
	stores := e.openMany(racers)
	for round := range rounds / 4 {
		sessions := make([]dcs.Session, racers)
		for i, s := range stores {
			sessions[i] = e.openLongSession(s)
		}
		what := fmt.Sprintf("round %d", round+1)
		winner, _ := e.raceCommits(what, stores, func(i int) dcs.Txn {
			return dcs.Txn{If: []dcs.Cond{{Key: "k"}}, Then: []dcs.Op{dcs.PutSession("k", nil, sessions[i].ID())}}
		})
		if it, _ := e.read(stores[round%racers]).Item("k"); it.Session != sessions[winner].ID() {
			e.Errorf("%s: the key is bound to %q, want %q, the session of the transaction that succeeded",
				what, it.Session, sessions[winner].ID())
		}
		for _, ses := range sessions {
			e.mustCloseSession(ses, "after "+what)
		}
	}
}

// testNoWriteSkew checks for write skew: each of two transactions changes a key that the other only checks. At most one
// may succeed, so snapshot isolation is not enough.
func testNoWriteSkew(e *env) {
	stores := e.openMany(2)
	keys := []string{"a", "b"}
	for round := range rounds {
		var versions [2]dcs.Version
		for what, prepare := range map[string]func(string) dcs.Version{
			"absent":  func(key string) dcs.Version { e.remove(stores[0], key); return dcs.Absent },
			"present": func(key string) dcs.Version { return e.put(stores[0], key, "begin") },
		} {
			for i, key := range keys {
				versions[i] = prepare(key)
			}
			e.raceCommits(fmt.Sprintf("round %d, keys that are %s", round+1, what), stores, func(i int) dcs.Txn {
				return dcs.Txn{
					If:   atVersion(keys[1-i], versions[1-i]),
					Then: []dcs.Op{dcs.Put(keys[i], []byte("mine"))},
				}
			})
		}
	}
}

// testSnapshotsAreConsistent updates several keys atomically, and checks that readers never see them differ or go
// backward.
func testSnapshotsAreConsistent(e *env) {
	stores := e.openMany(4)
	txn := func(n byte) dcs.Txn {
		value := []byte{n}
		return dcs.Txn{Then: []dcs.Op{dcs.Put("z", value), dcs.Put("a", value), dcs.Put("members/b", value)}}
	}
	e.commit(stores[0], txn(0))
	done := make(chan struct{})
	e.concurrently(len(stores), func(i int) error {
		if i == 0 {
			defer close(done)
			for n := range byte(60) {
				if _, err := e.tryCommit(stores[0], txn(n+1)); err != nil {
					return fmt.Errorf("write %d: %w", n, err)
				}
			}
			return nil
		}
		for last := byte(0); ; {
			select {
			case <-done:
				return nil
			default:
			}
			snap, err := e.tryRead(stores[i])
			if err != nil {
				return fmt.Errorf("reader %d: %w", i, err)
			}
			if len(snap.Items) != 3 {
				return fmt.Errorf("reader %d: %d keys, want 3", i, len(snap.Items))
			}
			now := snap.Items[0].Value[0]
			for _, it := range snap.Items {
				if it.Value[0] != now {
					return fmt.Errorf("reader %d: keys that are always written together have the values %d and %d", i, now,
						it.Value[0])
				}
			}
			if now < last {
				return fmt.Errorf("reader %d: the value went backward from %d to %d", i, last, now)
			}
			last = now
		}
	})
}
