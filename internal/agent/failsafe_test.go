package agent_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
	"github.com/pgregent/pgregent/problem"
)

// freeze makes the DCS hang for every node.
func (b *bubble) freeze() {
	for _, n := range b.nodes {
		n.store.Inject(faultydcs.Hang, 0)
	}
}

func (b *bubble) thaw() {
	for _, n := range b.nodes {
		n.store.Clear()
	}
}

func (b *bubble) listed() []string {
	c, err := b.leader().node.ReadCluster(b.t.Context())
	require.NoError(b.t, err)
	var names []string
	for name := range c.Failsafe.Members {
		names = append(names, name)
	}
	return names
}

// outage returns for how long no member accepted writes during d.
func (b *bubble) outage(d time.Duration) time.Duration {
	var down time.Duration
	const step = 50 * time.Millisecond
	for range d / step {
		wrote := false
		for _, n := range b.nodes {
			wrote = n.fake.WriteWAL(1) || wrote
		}
		if !wrote {
			down += step
		}
		<-time.After(step)
		synctest.Wait()
	}
	return down
}

// The DCS hangs for more than two ttl. With failsafe mode, the default, writes continue, even with one of two replicas
// down. Without it the leader stops, and the cluster recovers afterwards.
func TestStoreFrozen(t *testing.T) {
	for name, c := range map[string]struct {
		bootstrap map[string]any
		replicas  int // how many of two are down
		outage    bool
	}{
		"failsafe":                    {nil, 0, false},
		"failsafe, a replica down":    {nil, 1, false},
		"failsafe, both down":         {nil, 2, true},
		"no failsafe":                 {map[string]any{"failsafe_mode": false}, 0, true},
		"failsafe, Patroni's timings": {map[string]any{"ttl": 30, "loop_wait": 10, "retry_timeout": 10}, 0, false},
		"failsafe, ttl 4":             {map[string]any{"ttl": 4, "loop_wait": 1, "retry_timeout": 1}, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBubbleWith(t, c.bootstrap, "a", "b", "c")
				defer b.stop()
				b.until("healthy", 40*time.Second, b.healthy)
				l := b.leader()
				if v, ok := c.bootstrap["failsafe_mode"]; !ok || v == true {
					b.until("the failsafe list is complete", 40*time.Second, func() bool { return len(b.listed()) == 3 })
					b.until("the failsafe list is reported", 20*time.Second, func() bool {
						f := l.node.Report().Failsafe
						return f != nil && len(f.List) == 3 && f.Votes == 2
					})
				}
				for name := range b.nodes {
					if name != l.name && b.down.count() < c.replicas {
						b.down.set(true, name)
					}
				}
				b.freeze()
				ttl := l.node.Report().TTL
				down := b.outage(5 * ttl / 2)
				t.Logf("no primary for %v of %v", down, 5*ttl/2)
				if c.outage {
					require.Greater(t, down, ttl)
				} else {
					require.Zero(t, down, b.status())
					require.True(t, l.node.Report().FailsafeActive)
					require.Equal(t, "failsafe-active", l.node.Report().Reason)
				}
				b.down.Clear()
				b.thaw()
				b.until("the cluster is healthy again", 60*time.Second, b.healthy)
				if !c.outage {
					b.until("failsafe mode ends", 2*ttl, func() bool { return !l.node.Report().FailsafeActive })
					require.True(t, l == b.leader(), b.status())
					require.EqualValues(t, 1, l.fake.State().Timeline)
				}
			})
		})
	}
}

// Callbacks see failsafe grants as renewals, so a virtual IP that expires with the lease stays on the leader.
func TestCallbacksSeeFailsafeGrants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t)
		defer b.stop()
		var until atomic.Int64 // expiry of the last callback event
		fakes := map[string]*fakepg.Fake{}
		for _, name := range []string{"a", "b", "c"} {
			fakes[name] = b.make(name)
			b.nodes[name].callbacks = []callbacks.Callback{callbacks.With(callbacks.Func(
				func(_ context.Context, e callbacks.Event) error {
					if e.IsPrimary() {
						until.Store(e.Until.UnixNano())
					}
					return nil
				}), callbacks.Options{ReapplyOnRenewal: true})}
		}
		fakepg.ConnectPeers(fakes)
		for name := range fakes {
			b.start(name)
		}
		b.until("healthy", 20*time.Second, b.healthy)
		b.until("the failsafe list is complete", 20*time.Second, func() bool { return len(b.listed()) == 3 })
		b.freeze()
		for range 600 {
			<-time.After(50 * time.Millisecond)
			require.Positive(t, time.Until(time.Unix(0, until.Load())), b.status())
		}
	})
}

// The leader is cut off from the DCS and then fails. The others wait for their grants to expire, and one acquires the
// lease with votes.
func TestLeaderContinuesThenFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b", "c")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		b.until("the failsafe list is complete", 20*time.Second, func() bool { return len(b.listed()) == 3 })
		old := b.leader()
		old.store.Inject(faultydcs.Hang, 0)
		require.Zero(t, b.outage(20*time.Second), b.status())
		require.Equal(t, old, b.leader())
		for name := range b.nodes { // Make the others unreachable.
			if name != old.name {
				b.down.set(true, name)
			}
		}
		b.until("the old leader stops accepting writes", 10*time.Second, func() bool { return !old.fake.WriteWAL(1) })
		b.down.Clear()
		b.down.set(true, old.name)
		took := b.until("another member is the leader", 20*time.Second, func() bool {
			for _, n := range b.nodes {
				if n != old && n.fake.WriteWAL(1) {
					return true
				}
			}
			return false
		})
		t.Logf("failover took %v", took)
		require.False(t, old.fake.WriteWAL(1))
		b.down.Clear()
		old.store.Clear()
		b.until("the cluster is healthy again", 60*time.Second, b.healthy)
	})
}

// The DCS serves reads but refuses writes, as when it is full or permissions were revoked, or the reverse. The healthy
// leader keeps running, because no member can replace it.
func TestStoreRefusesHalf(t *testing.T) {
	writes := []dcsclient.Call{dcsclient.CallCommit, dcsclient.CallOpenSession}
	for name, c := range map[string]struct {
		failsafe bool
		fault    faultydcs.Fault
		calls    []dcsclient.Call
		ttl      int
	}{
		"writes":                       {true, faultydcs.Refuse, writes, 8},
		"writes, sessions too":         {true, faultydcs.Refuse, append(writes, dcsclient.CallRenew), 8},
		"writes hang":                  {true, faultydcs.Hang, writes, 8},
		"writes, ttl 4":                {true, faultydcs.Refuse, writes, 4},
		"writes, Patroni's timings":    {true, faultydcs.Refuse, writes, 30},
		"reads":                        {true, faultydcs.Refuse, []dcsclient.Call{dcsclient.CallRead}, 8},
		"reads, without failsafe mode": {false, faultydcs.Refuse, []dcsclient.Call{dcsclient.CallRead}, 8},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBubbleWith(t, map[string]any{"ttl": c.ttl, "loop_wait": max(1, c.ttl/4),
					"retry_timeout": max(1, c.ttl/4), "failsafe_mode": c.failsafe}, "a", "b", "c")
				defer b.stop()
				b.until("healthy", 90*time.Second, b.healthy)
				if c.failsafe {
					b.until("the failsafe list is complete", 90*time.Second, func() bool { return len(b.listed()) == 3 })
				}
				l := b.leader()
				for _, n := range b.nodes {
					n.store.Inject(c.fault, 0, c.calls...)
				}
				for range c.ttl * 6 {
					require.Zero(t, b.outage(500*time.Millisecond), b.status())
					require.True(t, l == b.leader(), "health checks must pass throughout: %s", b.status())
				}
				b.thaw()
				b.until("the cluster is healthy again", 90*time.Second, b.healthy)
				require.True(t, l == b.leader(), b.status())
				require.EqualValues(t, 1, l.fake.State().Timeline)
			})
		})
	}
}

// The lease record is deleted and all agents restart, so only their saved copies have the last epoch.
func TestLeaseGoneAndAgentsRestarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b", "c")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		b.until("the failsafe list is complete", 20*time.Second, func() bool { return len(b.listed()) == 3 })
		for _, n := range b.nodes {
			n.cancel()
		}
		for _, n := range b.nodes {
			require.NoError(t, <-n.done)
			n.guard.SimulateRestart("another-" + n.name)
		}
		s := b.server.Open("/service/demo")
		_, err := s.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.Delete(lease.KeyLease),
			dcs.Delete(lease.KeyLeader)}})
		require.NoError(t, err)
		for name := range b.nodes {
			b.start(name)
		}
		b.until("the cluster is healthy again", 90*time.Second, b.healthy)
	})
}

// distantPeers delays each POST request to another member.
type distantPeers struct {
	*bubble
	delay func() time.Duration
}

func (p distantPeers) Post(ctx context.Context, to string, body []byte) (string, int, error) {
	select {
	case <-time.After(p.delay()):
		return p.bubble.Post(ctx, to, body)
	case <-ctx.Done():
		return "", 0, ctx.Err()
	}
}

// A renewal that hangs leaves just enough time for one round of grant requests. The DCS calls that follow it hang too, and
// must not use up that time.
func TestSlowGrantsAfterHungRenewal(t *testing.T) {
	for offset := time.Duration(0); offset < 2*time.Second; offset += 500 * time.Millisecond {
		t.Run(offset.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBubble(t)
				defer b.stop()
				b.join("a", "b", "c")
				for name, n := range b.nodes {
					n.peers = distantPeers{b, func() time.Duration { return 400 * time.Millisecond }}
					b.start(name)
				}
				b.until("healthy", 40*time.Second, b.healthy)
				b.until("the failsafe list is complete", 40*time.Second, func() bool { return len(b.listed()) == 3 })
				require.Zero(t, b.outage(20*time.Second+offset))
				b.leader().store.Inject(faultydcs.Hang, 0, dcsclient.CallCommit) // The outage begins between a read and the renewal.
				require.Zero(t, b.outage(2100*time.Millisecond))
				b.freeze()
				require.Zero(t, b.outage(20*time.Second))
			})
		})
	}
}

// The first call that hangs can also be the update of the member key, between two renewals.
func TestSlowGrantsAfterHungMemberKeyUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t)
		defer b.stop()
		b.join("a", "b", "c")
		var delay atomic.Int64 // It begins with the outage, because slow peers cause additional renewals.
		for name, n := range b.nodes {
			n.peers = distantPeers{b, func() time.Duration { return time.Duration(delay.Load()) }}
			b.start(name)
		}
		b.until("healthy", 40*time.Second, b.healthy)
		b.until("the failsafe list is complete", 40*time.Second, func() bool { return len(b.listed()) == 3 })
		require.Zero(t, b.outage(10*time.Second))
		leader := b.leader()
		before := leader.node.Report().LeaderUntil
		b.until("a renewal", 4*time.Second, func() bool { return leader.node.Report().LeaderUntil.Sub(before) > time.Second })
		require.Zero(t, b.outage(1400*time.Millisecond))
		delay.Store(int64(400 * time.Millisecond))
		leader.store.Inject(faultydcs.Hang, 0, dcsclient.CallCommit)
		leader.node.ReportProblems("test", []problem.Problem{{Code: "test", Cause: "the member key lists this"}})
		leader.node.RefreshReport()
		require.Zero(t, b.outage(200*time.Millisecond))
		b.freeze()
		require.Zero(t, b.outage(20*time.Second))
	})
}

// A cycle publishes its report after its renewal has timed out.
func TestLeaderUntilIsGuardsDeadline(t *testing.T) {
	inBubble(t, map[string]any{"ttl": 20, "loop_wait": 2, "retry_timeout": 3, "failsafe_mode": false}, func(t *testing.T, b *bubble) {
		leader := b.leader()
		leader.store.Inject(faultydcs.Hang, 0, dcsclient.CallCommit)
		defer leader.store.Clear()
		b.until("the leader steps down", time.Minute, func() bool {
			synctest.Wait()
			guard, err := leader.guard.State(t.Context())
			require.NoError(t, err)
			r := leader.node.Report()
			if !r.IsLeader || !guard.Open {
				return true
			}
			require.Equal(t, guard.Deadline-b.clock.Now(), time.Until(r.LeaderUntil))
			return false
		})
	})
}
