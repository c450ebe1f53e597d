package dcstest

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// The cases pass on a correct store when they report to a recorder.
func TestCasesPassOnMemory(t *testing.T) {
	for name, c := range allCases() {
		t.Run(name, func(t *testing.T) {
			// it counts goroutines, so it runs before the parallel cases
			if !strings.HasPrefix(name, "Close/") {
				t.Parallel()
			}
			w := newWorld()
			w.h.CallTimeout, w.h.RecoveryTimeout = 10*time.Second, 10*time.Second
			if got := record(t, w.h, c); len(got) > 0 {
				t.Errorf("failures reported for a correct store: %q", got)
			}
		})
	}
}

// Every injected bug is detected by its cases, and every case detects some bug.
func TestInjectedBugsAreDetected(t *testing.T) {
	cases := allCases()
	shown := make(map[string]bool)
	for _, m := range bugs() {
		for _, name := range m.cases {
			shown[name] = true
		}
		t.Run(strings.ReplaceAll(m.name, " ", "-"), func(t *testing.T) {
			if !slices.ContainsFunc(m.cases, func(name string) bool { return strings.HasPrefix(name, "Close/") }) {
				t.Parallel()
			}
			for _, name := range m.cases {
				c, ok := cases[name]
				if !ok {
					t.Fatalf("unknown case %q", name)
				}
				var got []string
				for try := 0; len(got) == 0 && try < max(m.tries, 1); try++ {
					w := newWorld()
					m.make(w)
					got = record(t, w.h, c)
				}
				if len(got) == 0 {
					t.Errorf("%s does not detect the bug", name)
					continue
				}
				t.Logf("%s: %s", name, got[0])
			}
		})
	}
	for name := range cases {
		if !shown[name] {
			t.Errorf("no injected bug shows that %s can fail", name)
		}
	}
}

// bugs returns all injected bugs, in the order of the groups.
func bugs() []bug {
	return slices.Concat(readBugs(), commitBugs(), sessionBugs(), watchBugs(), outageBugs(),
		otherBugs(),
		lifecycleBugs(), transactionBugs(), networkBugs(), leaderBugs())
}

func readBugs() []bug {
	return []bug{
		{name: "a phantom key", cases: []string{"Read/EmptyPrefix", "Keys/PrefixesAreIsolated"},
			make: onRead(func(items []dcs.Item) []dcs.Item { return append(items, dcs.Item{Key: "zz", Version: 1}) })},
		{name: "stale reads", make: each(previous), cases: []string{
			"Read/SeesOwnWrite", "Read/SeesOthersAcknowledgedWrite", "Races/HistoryIsLinearizable",
			"Watch/LosesNothing"}},
		{name: "unsorted", cases: []string{"Read/SortedByKey"},
			make: onRead(func(items []dcs.Item) []dcs.Item { slices.Reverse(items); return items })},
		{name: "shared memory", make: each(oneSnapshot), cases: []string{"Read/SnapshotIsACopy"}},
		{name: "names are decoded", cases: []string{"Keys/OddNames"}, make: onRead(func(items []dcs.Item) []dcs.Item {
			for i := range items {
				items[i].Key = strings.ReplaceAll(items[i].Key, "%2F", "/")
			}
			return items
		})},
		{name: "zero bytes are trimmed", cases: []string{"Keys/OddValues"},
			make: onRead(func(items []dcs.Item) []dcs.Item {
				for i := range items {
					items[i].Value = bytes.TrimRight(items[i].Value, "\x00")
				}
				return items
			})},
		{name: "empty values are dropped", cases: []string{"Keys/OddValues"},
			make: onRead(func(items []dcs.Item) []dcs.Item {
				return slices.DeleteFunc(items, func(it dcs.Item) bool { return len(it.Value) == 0 })
			})},
		{name: "limits are overstated", cases: []string{"Keys/LimitsAreAccurate"},
			make: each(func(s dcs.Store, b *broken) {
				b.limits = func() dcs.Limits { l := s.Limits(); l.MaxOps++; return l }
			})},
		{name: "limits are understated", cases: []string{"Keys/LimitsAreAccurate"},
			make: each(func(s dcs.Store, b *broken) {
				b.limits = func() dcs.Limits { l := s.Limits(); l.MaxValue--; return l }
			})},
		{name: "keys leak between prefixes", make: shortPrefix,
			cases: []string{"Keys/PrefixesAreIsolated", "Keys/PrefixesDoNotConflict"}},
	}
}

func commitBugs() []bug {
	return []bug{
		{name: "conditions are ignored", cases: []string{"Commit/Conditions", "Commit/AllOrNothing"},
			make: onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
				return s.Commit(ctx, dcs.Txn{Then: txn.Then})
			})},
		{name: "only the first condition counts", cases: []string{"Commit/Conditions", "Commit/AllOrNothing"},
			make: onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
				txn.If = txn.If[:min(len(txn.If), 1)]
				return s.Commit(ctx, txn)
			})},
		{name: "operations are not atomic", make: onCommit(oneByOne), tries: 5,
			cases: []string{"Commit/AllOrNothing", "Races/SnapshotsAreConsistent"}},
		{name: "check then act", make: onCommit(checkThenAct), tries: 5, cases: []string{
			"Races/OneWinsTheCreation", "Races/OneWinsTheUpdate", "Races/OneWinsTwoKeys", "Races/OneWinsWithSessions",
			"Races/HistoryIsLinearizable"}},
		{name: "no versions in the result", cases: []string{"Commit/ResultHasPutVersions", "Read/SeesOwnWrite"},
			make: onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
				_, err := s.Commit(ctx, txn)
				return dcs.Result{}, err
			})},
		{name: "versions are reused for equal values", make: each(versionsOfValues),
			cases: []string{"Commit/VersionsAreNeverReused", "Restart/DataAndSessionsStay"}},
		{name: "delete of an absent key fails", cases: []string{"Commit/DeleteOfAbsentKey"},
			make: onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
				snap, err := s.Read(ctx)
				for _, o := range txn.Then {
					if _, exists := snap.Item(o.Key); o.Delete && !exists {
						err = dcs.ErrConflict
					}
				}
				if err != nil {
					return dcs.Result{}, err
				}
				return s.Commit(ctx, txn)
			})},
		{name: "context is ignored", cases: []string{"Commit/CanceledContext"},
			make: onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
				return s.Commit(context.WithoutCancel(ctx), txn)
			})},
		{name: "a canceled call aborts concurrent calls", make: breaksOthers,
			cases: []string{"Commit/CanceledCallsDoNotAffectOthers"}},
		{name: "conflict is reported as a lost session", make: onError(dcs.ErrConflict, dcs.ErrSessionLost),
			cases: []string{"Commit/Conditions"}},
		{name: "lost session is reported as a conflict", make: onError(dcs.ErrSessionLost, dcs.ErrConflict),
			cases: []string{"Commit/AllOrNothing", "Sessions/CloseDeletesKeys"}},
	}
}

func sessionBugs() []bug {
	same := func(ttl time.Duration) time.Duration { return ttl }
	return []bug{
		{name: "ttl is rounded down", make: onTTL(same, func(ttl time.Duration) time.Duration {
			return max(ttl.Truncate(time.Second), time.Millisecond)
		}),
			cases: []string{"Sessions/IDAndTTL"}},
		{name: "ttl in the wrong unit", make: onTTL(same, func(ttl time.Duration) time.Duration {
			return max(ttl*1000, time.Millisecond)
		}),
			cases: []string{"Sessions/IDAndTTL"}},
		{name: "sessions share one ID", make: onSession(func(b *brokenSession) {
			b.id = "id"
		}), cases: []string{"Sessions/IDAndTTL"}},
		{name: "keys stay bound", make: onCommit(keepsBinding), cases: []string{"Sessions/BindAndUnbind"}},
		{name: "close leaves the session alive", make: onSession(func(b *brokenSession) {
			b.closing = func(context.Context) error { return nil }
		}),
			cases: []string{"Sessions/CloseDeletesKeys", "Sessions/BindAndUnbind"}},
		{name: "store close ends sessions", cases: []string{"Sessions/SurviveStoreClose"}, make: func(w *world) {
			each(func(s dcs.Store, b *broken) {
				var ids []string
				b.session = func(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
					ses, err := s.OpenSession(ctx, ttl)
					if err == nil {
						ids = append(ids, ses.ID())
					}
					return ses, err
				}
				b.closing = func() error {
					for _, id := range ids {
						w.srv.ExpireSession(id)
					}
					return s.Close()
				}
			})(w)
		}},
		{name: "renew does nothing", make: onSession(func(b *brokenSession) {
			b.renew = func(context.Context) error { return nil }
		}),
			cases: []string{"Sessions/RenewKeepsAlive", "Sessions/ExpireNeitherEarlyNorLate",
				"Sessions/CloseDeletesKeys"}},
		{name: "early expiry", make: onTTL(func(ttl time.Duration) time.Duration { return ttl - ttl/10 }, same),
			cases: []string{"Sessions/ExpireNeitherEarlyNorLate"}},
		{name: "late expiry", make: onTTL(func(ttl time.Duration) time.Duration { return ttl + ttl/10 }, same),
			cases: []string{"Sessions/ExpireNeitherEarlyNorLate"}},
		{name: "renews automatically", make: each(renewsByItself), cases: []string{"Sessions/ExpireNeitherEarlyNorLate"}},
		{name: "renew revives an expired session", cases: []string{"Sessions/ExpiredIsNotRevived", "Sessions/ExpireNeitherEarlyNorLate"},
			make: onSession(func(b *brokenSession) {
				b.renew = func(ctx context.Context) error {
					err := b.Session.Renew(ctx)
					if errors.Is(err, dcs.ErrSessionLost) {
						return nil
					}
					return err
				}
			})},
	}
}

func watchBugs() []bug {
	return []bug{
		{name: "misses deletes", make: onWake(onlyPuts),
			cases: []string{"Watch/WakesOnEveryChange", "Watch/WakesOnExpiry"}},
		{name: "one canceled watch closes all", make: each(sharedWatches),
			cases: []string{"Watch/WakesForItsKeys", "Watch/ClosesOnlyWithItsContext"}},
		{name: "does not coalesce", make: onWake(func(dcs.Store) func() int { return func() int { return 50 } }),
			cases: []string{"Watch/Coalesces"}},
		{name: "watch stops when the channel is full", cases: []string{"Watch/Coalesces"},
			make: onWake(func(dcs.Store) func() int {
				n := 0
				return func() int { n++; return max(0, 2-n) }
			})},
		{name: "loses wake-ups", cases: []string{"Watch/LosesNothing"}, make: onWake(func(dcs.Store) func() int {
			n := 0
			return func() int { n++; return n % 2 }
		})},
		{name: "never closes", cases: []string{"Watch/ClosesOnlyWithItsContext", "Watch/WakesForItsKeys",
			"Close/NoGoroutineLeft"},
			make: each(func(s dcs.Store, b *broken) {
				b.watch = func(ctx context.Context, keys ...string) (<-chan struct{}, error) {
					return s.Watch(context.WithoutCancel(ctx), keys...)
				}
			})},
		{name: "closes spontaneously", cases: []string{"Watch/ClosesOnlyWithItsContext", "Watch/WakesOnEveryChange"},
			make: each(func(s dcs.Store, b *broken) {
				b.watch = func(ctx context.Context, keys ...string) (<-chan struct{}, error) {
					ctx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
					context.AfterFunc(ctx, cancel)
					return s.Watch(ctx, keys...)
				}
			})},
	}
}

func outageBugs() []bug {
	return []bug{
		{name: "reads ignore the context", cases: []string{"Outage/NoCallOutlivesItsDeadline",
			"Outage/NoCallOutlivesItsCancellation"},
			make: each(func(s dcs.Store, b *broken) {
				b.read = func(ctx context.Context) (dcs.Snapshot, error) { return s.Read(context.WithoutCancel(ctx)) }
			})},
		{name: "renew ignores the context", cases: []string{"Outage/NoCallOutlivesItsDeadline",
			"Outage/NoCallOutlivesItsCancellation"},
			make: onSession(func(b *brokenSession) {
				b.renew = func(ctx context.Context) error { return b.Session.Renew(context.WithoutCancel(ctx)) }
			})},
		{name: "unknown outcome is reported as success", make: onError(dcs.ErrUnknown, nil), cases: []string{
			"Outage/CommitIsUnknownOrNotSent", "Outage/NoCallOutlivesItsDeadline", "Outage/LostReplyIsUnknown"}},
		{name: "unknown outcome is reported as failure", make: onError(dcs.ErrUnknown, errors.New("time-out")), tries: 8,
			cases: []string{
				"Outage/LostReplyIsUnknown", "Outage/ReplyCutOffIsNotAConflict",
				"Races/HistoryWithLostRepliesIsLinearizable"}},
		{name: "applied late but reported as failed", cases: []string{"Outage/CommitIsUnknownOrNotSent"},
			make: performedLate},
		{name: "refused connection is reported as a conflict", cases: []string{"Outage/RefusedConnectionIsReportedAccurately"},
			make: onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
				r, err := s.Commit(ctx, txn)
				if err != nil && !errors.Is(err, dcs.ErrUnknown) {
					err = dcs.ErrConflict
				}
				return r, err
			})},
		{name: "retries automatically", tries: 8,
			cases: []string{"Outage/ReplyCutOffIsNotAConflict", "Races/HistoryWithLostRepliesIsLinearizable"},
			make: onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
				r, err := s.Commit(ctx, txn)
				if errors.Is(err, dcs.ErrUnknown) && ctx.Err() == nil {
					return s.Commit(ctx, txn)
				}
				return r, err
			})},
		{name: "watch stops after an outage", cases: []string{"Outage/WatchWakesAfterOutage"}, make: func(w *world) {
			var gone atomic.Bool
			deafAfter(&gone)(w)
			afterOutage(w, func() { gone.Store(true) })
		}},
	}
}

// performedLate reports a request during an outage as failed and applies it afterward.
func performedLate(w *world) {
	var mu sync.Mutex
	var late []func()
	onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
		r, err := s.Commit(ctx, txn)
		if errors.Is(err, dcs.ErrUnknown) {
			mu.Lock()
			defer mu.Unlock()
			late = append(late, func() { _, _ = s.Commit(context.Background(), txn) })
			return dcs.Result{}, errors.New("not sent")
		}
		return r, err
	})(w)
	block := w.h.Block
	w.h.Block = func(t testing.TB) func() {
		t.Helper()
		undo := block(t)
		return func() {
			undo()
			mu.Lock()
			defer mu.Unlock()
			for _, f := range late {
				f()
			}
		}
	}
}

func otherBugs() []bug {
	return []bug{
		{name: "restart loses sessions", cases: []string{"Restart/DataAndSessionsStay"}, make: func(w *world) {
			var ids []string
			onSession(func(b *brokenSession) { ids = append(ids, b.Session.ID()) })(w)
			w.h.Restart = func(testing.TB) {
				for _, id := range ids {
					w.srv.ExpireSession(id)
				}
			}
		}},
		{name: "watch stops after a restart", cases: []string{"Restart/WatchWakes"}, make: func(w *world) {
			var gone atomic.Bool
			deafAfter(&gone)(w)
			w.h.Restart = func(testing.TB) { gone.Store(true) }
		}},
		{name: "second close fails", cases: []string{"Close/Twice"}, make: each(func(s dcs.Store, b *broken) {
			closed := false
			b.closing = func() error {
				if closed {
					return dcs.ErrClosed
				}
				closed = true
				return s.Close()
			}
		})},
		{name: "close closes nothing", cases: []string{"Close/Twice"}, make: each(func(_ dcs.Store, b *broken) {
			b.closing = func() error { return nil }
		})},
		{name: "close closes others", cases: []string{"Close/OtherClientsContinue"}, make: func(w *world) {
			var all []dcs.Store
			each(func(s dcs.Store, b *broken) {
				all = append(all, s)
				b.closing = func() error {
					for _, other := range all {
						_ = other.Close()
					}
					return nil
				}
			})(w)
		}},
		{name: "leaks a goroutine", cases: []string{"Close/NoGoroutineLeft", "Close/NoGoroutineLeftAfterOutage"},
			make: func(w *world) {
				each(func(dcs.Store, *broken) {
					go func() { <-time.After(5 * time.Second) }()
				})(w)
			}},
	}
}
