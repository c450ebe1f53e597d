package dcstest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
)

func lifecycleBugs() []bug {
	return []bug{
		{name: "a closed client keeps renewing", make: renewsAfterClose,
			cases: []string{"Sessions/ExpireAfterClientLoss"}},
		{name: "store close ends its sessions, too", cases: []string{"Sessions/ExpireAfterClientLoss"},
			make: func(w *world) {
				onOpened(w, func(s dcs.Store, b *broken, opened func() []dcs.Session) {
					b.closing = func() error {
						for _, ses := range opened() {
							w.srv.ExpireSession(ses.ID())
						}
						return s.Close()
					}
				})
			}},
		{name: "load ends sessions", cases: []string{"Sessions/SurviveLoad"}, make: func(w *world) {
			var commits atomic.Int64
			onOpened(w, func(s dcs.Store, b *broken, opened func() []dcs.Session) {
				b.commit = func(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
					if commits.Add(1) >= 50 {
						for _, ses := range opened() {
							w.srv.ExpireSession(ses.ID())
						}
					}
					return s.Commit(ctx, txn)
				}
			})
		}},
		{name: "sessions are shared when there are many", cases: []string{"Sessions/ManyAtOnce"}, make: func(w *world) {
			onOpened(w, func(_ dcs.Store, b *broken, opened func() []dcs.Session) {
				open := b.session
				b.session = func(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
					if all := opened(); len(all) >= 20 {
						return all[0], nil
					}
					return open(ctx, ttl)
				}
			})
		}},
		{name: "a timed-out renewal loses the session", cases: []string{"Sessions/SurviveShortOutage"},
			make: onSession(func(b *brokenSession) {
				lost := false
				b.renew = func(ctx context.Context) error {
					if lost {
						return dcs.ErrSessionLost
					}
					err := b.Session.Renew(ctx)
					lost = err != nil
					return err
				}
			})},
		{name: "a session is reopened after an outage", make: reopens, cases: []string{"Sessions/ExpireInLongOutage"}},
		{name: "restart makes sessions immortal", cases: []string{"Restart/UnrenewedSessionEnds"},
			make: func(w *world) {
				limits := dcs.Limits{MinTTL: time.Millisecond}
				each(func(_ dcs.Store, b *broken) { b.limits = func() dcs.Limits { return limits } })(w)
				w.h.Restart = func(testing.TB) {
					late := limits
					late.MaxExpiryDelay = time.Hour
					w.srv.SetLimits(late)
					w.srv.Restart()
				}
			}},
	}
}

// breaksOthers closes the shared connection when a call is canceled.
func breaksOthers(w *world) {
	each(func(s dcs.Store, b *broken) {
		var closed atomic.Bool
		b.read = func(ctx context.Context) (dcs.Snapshot, error) {
			if _, limited := ctx.Deadline(); !limited {
				<-ctx.Done()
				closed.Store(true)
			}
			return s.Read(ctx)
		}
		b.commit = func(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
			r, err := s.Commit(ctx, txn)
			if err == nil && closed.Swap(false) {
				err = dcs.ErrUnknown
			}
			return r, err
		}
	})(w)
}

// onOpened applies f to every Store, with access to the sessions that it opened.
func onOpened(w *world, f func(s dcs.Store, b *broken, opened func() []dcs.Session)) {
	each(func(s dcs.Store, b *broken) {
		var mu sync.Mutex
		var all []dcs.Session
		b.session = func(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
			ses, err := s.OpenSession(ctx, ttl)
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				all = append(all, ses)
			}
			return ses, err
		}
		f(s, b, func() []dcs.Session {
			mu.Lock()
			defer mu.Unlock()
			return slices.Clone(all)
		})
	})(w)
}

// renewsAfterClose keeps renewing sessions after Close.
func renewsAfterClose(w *world) {
	var left []dcs.Session
	onOpened(w, func(_ dcs.Store, b *broken, opened func() []dcs.Session) {
		b.closing = func() error { left = append(left, opened()...); return nil }
	})
	advance := w.h.Advance
	w.h.Advance = func(d time.Duration) {
		for _, ses := range left {
			_ = ses.Renew(context.Background())
		}
		advance(d)
	}
}

// reopens replaces a lost session by a new one under the old ID.
func reopens(w *world) {
	each(func(s dcs.Store, b *broken) {
		b.session = func(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
			ses, err := s.OpenSession(ctx, ttl)
			if err != nil {
				return nil, err
			}
			return &brokenSession{Session: ses, renew: func(ctx context.Context) error {
				err := ses.Renew(ctx)
				if errors.Is(err, dcs.ErrSessionLost) {
					_, err = s.OpenSession(ctx, ttl)
				}
				return err
			}}, nil
		}
	})(w)
}

func transactionBugs() []bug {
	return []bug{
		{name: "snapshot isolation", make: onCommit(writeSkew), tries: 8,
			cases: []string{"Races/NoWriteSkew", "Races/HistoryIsLinearizable"}},
		{name: "check then act between two", make: onCommit(checkThenAct), tries: 5,
			cases: []string{"Races/OneOfTwoWinsEachTime"}},
		{name: "Read shows one page", cases: []string{"Keys/ManyKeys"},
			make: onRead(func(items []dcs.Item) []dcs.Item { return items[:min(len(items), 256)] })},
		{name: "a timed-out commit is retried without its condition", make: repeatsLater,
			cases: []string{"Outage/UnknownIsSettledByTheNextWrite"}},
		{name: "reads are stale after a restart", cases: []string{"Restart/HistoryIsLinearizable"},
			make: func(w *world) {
				w.h.Restart = func(testing.TB) { w.inject(faultydcs.Stale, 20) }
			}},
	}
}

// writeSkew checks all conditions against a snapshot, and rechecks only those on changed keys.
func writeSkew(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
	snap, err := s.Read(ctx)
	if err != nil {
		return dcs.Result{}, err
	}
	var kept []dcs.Cond
	for _, c := range txn.If {
		if it, _ := snap.Item(c.Key); it.Version != c.Version {
			return dcs.Result{}, dcs.ErrConflict
		}
		if slices.ContainsFunc(txn.Then, func(o dcs.Op) bool { return o.Key == c.Key }) {
			kept = append(kept, c)
		}
	}
	sleep(time.Millisecond)
	return s.Commit(ctx, dcs.Txn{If: kept, Then: txn.Then})
}

// repeatsLater resends a Commit with an unknown outcome after the outage, without its conditions.
func repeatsLater(w *world) {
	var mu sync.Mutex
	var late []func()
	onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
		r, err := s.Commit(ctx, txn)
		if errors.Is(err, dcs.ErrUnknown) {
			mu.Lock()
			defer mu.Unlock()
			late = append(late, func() { _, _ = s.Commit(context.Background(), dcs.Txn{Then: txn.Then}) })
		}
		return r, err
	})(w)
	afterOutage(w, func() {
		mu.Lock()
		defer mu.Unlock()
		for _, f := range late {
			time.AfterFunc(100*time.Millisecond, f)
		}
		late = nil
	})
}

func networkBugs() []bug {
	return []bug{
		{name: "times out before its context", make: withShortTimeout,
			cases: []string{"Network/SlowResponsesSucceed", "Network/LargeValuesAtLowBandwidth"}},
		{name: "a late response is reported as failure", make: onError(dcs.ErrUnknown, errors.New("time-out")),
			cases: []string{"Network/LateResponsesAreUnknown"}},
		{name: "a lost request is reported as success", make: onError(dcs.ErrUnknown, nil),
			cases: []string{"Network/LostRequestsAreReportedAccurately"}},
		{name: "keeps a dead connection", make: keepsDead,
			cases: []string{"Network/StalledConnectionIsReplaced", "Network/HalfClosedConnectionIsReplaced"}},
		{name: "watch keeps a dead connection", cases: []string{"Network/StalledConnectionIsReplaced",
			"Network/HalfClosedConnectionIsReplaced"},
			make: func(w *world) {
				var gone atomic.Bool
				deafAfter(&gone)(w)
				onFault(w, func(on bool) { gone.Store(gone.Load() || on) })
			}},
		{name: "retries on a new connection", tries: 8,
			cases: []string{"Network/HistoryWithCutConnectionsIsLinearizable"},
			make: onCommit(func(ctx context.Context, s dcs.Store, txn dcs.Txn) (dcs.Result, error) {
				r, err := s.Commit(ctx, txn)
				if errors.Is(err, dcs.ErrUnknown) && ctx.Err() == nil {
					return s.Commit(ctx, txn)
				}
				return r, err
			})},
		{name: "a watch misses changes during an outage", cases: []string{"Outage/ChangeDuringOutageWakes"},
			make: func(w *world) {
				var dropping atomic.Bool
				deafAfter(&dropping)(w)
				block := w.h.Block
				w.h.Block = func(t testing.TB) func() {
					t.Helper()
					undo := block(t)
					dropping.Store(true)
					return func() { dropping.Store(false); undo() }
				}
			}},
		{name: "leaks a connection", cases: []string{"Close/NoConnectionLeft"},
			make: each(func(_ dcs.Store, b *broken) {
				b.closing = func() error { return nil }
			})},
	}
}

// withShortTimeout gives every call 20 ms.
func withShortTimeout(w *world) {
	const own = 20 * time.Millisecond
	each(func(s dcs.Store, b *broken) {
		b.read = func(ctx context.Context) (dcs.Snapshot, error) {
			ctx, cancel := context.WithTimeout(ctx, own)
			defer cancel()
			return s.Read(ctx)
		}
		b.commit = func(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
			ctx, cancel := context.WithTimeout(ctx, own)
			defer cancel()
			return s.Commit(ctx, txn)
		}
	})(w)
}

// onFault calls f when a network fault begins and when it ends.
func onFault(w *world, f func(on bool)) {
	disturb := w.h.injectFault
	w.h.injectFault = func(t testing.TB, fault networkFault) func() {
		t.Helper()
		undo := disturb(t, fault)
		f(true)
		return func() { f(false); undo() }
	}
}

// keepsDead never replaces a failed connection that stays open.
func keepsDead(w *world) {
	var dead atomic.Bool
	each(func(s dcs.Store, b *broken) {
		b.read = func(ctx context.Context) (dcs.Snapshot, error) {
			if dead.Load() {
				<-ctx.Done()
				return dcs.Snapshot{}, ctx.Err()
			}
			return s.Read(ctx)
		}
	})(w)
	onFault(w, dead.Store)
}

func leaderBugs() []bug {
	lose := func(before func(w *world, t testing.TB)) func(*world) {
		return func(w *world) {
			next := w.h.LoseLeader
			w.h.LoseLeader = func(t testing.TB) func() {
				t.Helper()
				before(w, t)
				return next(t)
			}
		}
	}
	return []bug{
		{name: "the new leader reuses versions", cases: []string{"Leader/CallsContinue"},
			make: each(versionsOfValues)},
		{name: "reads fail after a leader change", cases: []string{"Leader/CallsContinue"}, make: func(w *world) {
			var dead atomic.Bool
			onRead(func(items []dcs.Item) []dcs.Item {
				if dead.Load() {
					return nil
				}
				return items
			})(w)
			lose(func(*world, testing.TB) { dead.Store(true) })(w)
		}},
		{name: "the new leader loses sessions", cases: []string{"Leader/SessionsSurvive"}, make: func(w *world) {
			var all []func() []dcs.Session
			onOpened(w, func(_ dcs.Store, _ *broken, opened func() []dcs.Session) { all = append(all, opened) })
			lose(func(w *world, _ testing.TB) {
				for _, opened := range all {
					for _, ses := range opened() {
						w.srv.ExpireSession(ses.ID())
					}
				}
			})(w)
		}},
		{name: "watch stops after a leader change", cases: []string{"Leader/WatchContinues"}, make: func(w *world) {
			var gone atomic.Bool
			deafAfter(&gone)(w)
			lose(func(*world, testing.TB) { gone.Store(true) })(w)
		}},
		{name: "the former leader serves reads", cases: []string{"Leader/HistoryIsLinearizable"},
			make: func(w *world) {
				w.h.LoseLeader = func(testing.TB) func() { return w.inject(faultydcs.Stale, 20) }
			}},
	}
}
