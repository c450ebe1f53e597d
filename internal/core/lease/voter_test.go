package lease_test

import (
	"encoding/json"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/lease"
)

func joined() *lease.Voter {
	v := lease.NewVoter("boot 1", -time.Hour)
	v.Join(lease.Stamp{})
	return v
}

func ask(nonce string, epoch, counter uint64) lease.GrantRequest {
	return lease.GrantRequest{Holder: "h-" + nonce, Nonce: nonce, Stamp: lease.Stamp{Epoch: epoch, Counter: counter},
		TTL: lease.Seconds(8 * time.Second)}
}

func ballot(epoch, counter uint64) lease.VoteRequest {
	return lease.VoteRequest{Candidate: "t", Stamp: lease.Stamp{Epoch: epoch, Counter: counter}, TTL: lease.Seconds(8 * time.Second)}
}

func TestVoter(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		name string
		do   func(*lease.Voter) lease.VoterResponse
		why  string // the reason for a refusal; empty if accepted
	}{
		{"grant", func(v *lease.Voter) lease.VoterResponse { return v.Grant(0, true, ask("a", 1, 1)) }, ""},
		{"repeated grant", func(v *lease.Voter) lease.VoterResponse {
			v.Grant(0, true, ask("a", 1, 1))
			return v.Grant(s, true, ask("a", 1, 2))
		}, ""},
		{"grant to another member", func(v *lease.Voter) lease.VoterResponse {
			v.Grant(0, true, ask("a", 1, 1))
			return v.Grant(s, true, ask("b", 2, 1))
		}, "this member's failsafe grant to h-a has not expired"},
		{"grant to another member after expiry", func(v *lease.Voter) lease.VoterResponse {
			v.Grant(0, true, ask("a", 1, 1))
			return v.Grant(8*s, true, ask("b", 2, 1))
		}, ""},
		{"grant for an earlier epoch", func(v *lease.Voter) lease.VoterResponse {
			v.Grant(0, true, ask("b", 2, 1))
			return v.Grant(9*s, true, ask("a", 1, 7))
		}, "this member has seen a later epoch (lease version 2.1)"},
		{"grant by a holder", func(v *lease.Voter) lease.VoterResponse {
			return v.Grant(0, false, ask("a", 1, 1))
		}, "this member is the leader"},
		{"grant for an impossible epoch", func(v *lease.Voter) lease.VoterResponse {
			return v.Grant(0, true, ask("a", math.MaxUint64, 1))
		},
			"epoch 18446744073709551615 is implausibly far ahead of the last epoch that this member has seen (0)"},
		{"grant far ahead", func(v *lease.Voter) lease.VoterResponse {
			return v.Grant(0, true, ask("a", 1<<20, 1))
		}, ""},
		{"grant too far ahead", func(v *lease.Voter) lease.VoterResponse {
			v.Grant(0, true, ask("a", 5, 1))
			return v.Grant(9*s, true, ask("a", 1<<20+6, 1))
		}, "epoch 1048582 is implausibly far ahead of the last epoch that this member has seen (5)"},
		{"no nonce", func(v *lease.Voter) lease.VoterResponse {
			return v.Grant(0, true, ask("", 1, 1))
		}, "the request has no nonce or no ttl"},
		{"vote", func(v *lease.Voter) lease.VoterResponse { return v.Vote(0, true, ballot(1, 1)) }, ""},
		{"vote for an impossible epoch", func(v *lease.Voter) lease.VoterResponse {
			return v.Vote(0, true, ballot(math.MaxUint64, 1))
		},
			"epoch 18446744073709551615 is implausibly far ahead of the last epoch that this member has seen (0)"},
		{"vote by a holder", func(v *lease.Voter) lease.VoterResponse {
			return v.Vote(0, false, ballot(1, 1))
		}, "this member is the leader"},
		{"vote during a grant", func(v *lease.Voter) lease.VoterResponse {
			v.Grant(0, true, ask("a", 1, 1))
			return v.Vote(8*s-1, true, ballot(1, 1))
		}, "this member's failsafe grant to h-a has not expired"},
		{"vote after a grant", func(v *lease.Voter) lease.VoterResponse {
			v.Grant(0, true, ask("a", 1, 1))
			return v.Vote(8*s, true, ballot(1, 1))
		}, ""},
		{"vote for an outdated version", func(v *lease.Voter) lease.VoterResponse {
			v.Grant(0, true, ask("a", 1, 5))
			return v.Vote(8*s, true, ballot(1, 4))
		}, "this member has seen a newer lease record (version 1.5)"},
		{"a vote blocks grants", func(v *lease.Voter) lease.VoterResponse {
			v.Vote(0, true, ballot(1, 3))
			return v.Grant(s, true, ask("a", 1, 3))
		}, "this member has voted to replace the holder of lease version 1.3, and the request's version (1.3) is not newer"},
		{"a renewal supersedes a vote", func(v *lease.Voter) lease.VoterResponse {
			v.Vote(0, true, ballot(1, 3))
			return v.Grant(s, true, ask("a", 1, 4))
		}, ""},
		{"a grant to Patroni blocks votes", func(v *lease.Voter) lease.VoterResponse {
			v.GrantToPatroni(0, true, "p", 8*s)
			return v.Vote(s, true, ballot(1, 3))
		}, "this member's failsafe grant to p has not expired"},
		{"a grant to Patroni blocks other grants", func(v *lease.Voter) lease.VoterResponse {
			v.GrantToPatroni(0, true, "p", 8*s)
			return v.Grant(s, true, ask("a", 1, 4))
		}, "this member's failsafe grant to p has not expired"},
		{"a grant blocks a grant to Patroni", func(v *lease.Voter) lease.VoterResponse {
			v.Grant(0, true, ask("a", 1, 4))
			return v.GrantToPatroni(s, true, "p", 8*s)
		}, "this member's failsafe grant to h-a has not expired"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := c.do(joined())
			require.Equal(t, c.why, got.Why)
			require.Equal(t, c.why == "", got.Yes)
		})
	}
}

// A voter without state votes once a forgotten grant has expired, but still gives no grants (R14).
func TestVoteWithLostState(t *testing.T) {
	const s = time.Second
	q := ballot(1, 1)
	q.TTL = 0
	v := lease.NewVoter("boot 1", 100*s)
	require.False(t, v.Vote(200*s, true, q).Yes, "the request has no ttl")
	q.TTL = lease.Seconds(8 * s)
	require.Equal(t, s, v.Vote(107*s, true, q).Left)
	require.True(t, v.Vote(108*s, true, q).Yes)
	require.False(t, v.Grant(108*s, true, ask("a", 1, 2)).Yes)
	v = lease.LoadVoter(v.State(), "boot 1", 0, 110*s)
	require.False(t, v.Vote(117*s, true, q).Yes, "the time of the loss is not saved")
}

// A voter without state gives no grants until it has read a list that does not contain it (R14).
func TestVoterWithLostState(t *testing.T) {
	v := lease.NewVoter("boot 1", 0)
	require.False(t, v.Grant(0, true, ask("a", 1, 1)).Yes)
	require.False(t, v.Vote(0, true, ballot(1, 1)).Yes)
	v = lease.LoadVoter(v.State(), "boot 1", 0, time.Second)
	require.False(t, v.Vote(0, true, ballot(1, 1)).Yes, "a restart must not revive an expired grant")
	require.True(t, v.Join(lease.Stamp{Epoch: 2, Counter: 5}))
	require.False(t, v.Join(lease.Stamp{Epoch: 9, Counter: 5}))
	require.False(t, v.Grant(time.Minute, true, ask("a", 2, 5)).Yes)
	require.True(t, v.Grant(time.Minute, true, ask("a", 2, 6)).Yes)
}

func TestVoterRestarts(t *testing.T) {
	const s = time.Second
	v := joined()
	require.True(t, v.Grant(100*s, true, ask("a", 1, 1)).Yes)
	v.Vote(0, true, ballot(1, 1))
	b, err := json.Marshal(v.State())
	require.NoError(t, err)
	load := func(boot string, bootAt, now time.Duration) *lease.Voter {
		var st lease.VoterState
		require.NoError(t, json.Unmarshal(b, &st))
		return lease.LoadVoter(st, boot, bootAt, now)
	}
	left := func(v *lease.Voter, now time.Duration) time.Duration { _, l := v.ActiveGrant(now); return l }
	require.Equal(t, 5*s, left(load("boot 1", 0, 103*s), 103*s), "the grant survives an agent restart")
	require.Zero(t, left(load("boot 1", 0, 108*s), 108*s))
	require.Equal(t, 5*s, left(load("boot 2", 0, 3*s), 3*s), "after a reboot, the full ttl counts from the boot")
	require.Zero(t, left(load("boot 2", 0, 9*s), 9*s))
	require.Equal(t, 8*s, left(load("boot 1", 0, 50*s), 50*s), "a clock that went backward is treated as a reboot")
}

// TestVoterExhaustively runs every sequence of six requests, waits and restarts in a small model, and checks the
// responses against the rules.
func TestVoterExhaustively(t *testing.T) {
	const unit = 8 * time.Second
	steps := []string{"grant a 1", "grant a 2", "grant b 3", "vote 1", "vote 2", "tick", "restart", "reboot"}
	type world struct {
		voter          lease.Voter
		started        time.Duration
		now, boot      time.Duration
		boots          int
		granted        string
		until          time.Duration // expiry of the grant, tracked independently
		closed, grants uint64
		log            string
	}
	var played int
	var play func(w world, depth int)
	play = func(w world, depth int) {
		if depth == 0 {
			played++
			return
		}
		for _, step := range steps {
			n := w
			n.log += step + "; "
			name := fmt.Sprintf("boot %d", n.boots)
			v := &n.voter
			var nonce string
			var c uint64
			switch {
			case step == "tick":
				n.now += unit / 2
			case step == "restart":
				n.started = n.now
				v = lease.LoadVoter(v.State(), name, n.boot, n.now)
			case step == "reboot":
				n.boots++
				n.boot = n.now
				if n.granted != "" {
					n.until = n.now + unit // the elapsed time is unknown
				}
				n.started = n.now
				v = lease.LoadVoter(v.State(), fmt.Sprintf("boot %d", n.boots), n.boot, n.now)
			case step[0] == 'g':
				_, err := fmt.Sscanf(step, "grant %s %d", &nonce, &c)
				require.NoError(t, err)
				yes := v.Grant(n.now, true, ask(nonce, c, 1)).Yes
				free := n.granted == nonce || n.now >= n.until
				if want := c > n.closed && free && c >= n.grants && n.now >= n.started+lease.GrantDelay; yes != want {
					require.Equal(t, want, yes, n.log)
				}
				if yes {
					n.granted, n.until, n.grants = nonce, n.now+unit, max(n.grants, c)
				}
			default:
				_, err := fmt.Sscanf(step, "vote %d", &c)
				require.NoError(t, err)
				yes := v.Vote(n.now, true, ballot(c, 1)).Yes
				if want := n.now >= max(n.until, n.started+unit) && c >= n.grants; yes != want {
					require.Equal(t, want, yes, n.log)
				}
				if yes {
					n.closed = max(n.closed, c)
				}
			}
			n.voter = *v
			play(n, depth-1)
		}
	}
	play(world{voter: *joined(), started: -time.Hour, boots: 1}, 6)
	require.Equal(t, 262144, played)
}

// A vote that was never saved still binds for as long as a candidate can combine it with another (R14).
func TestUnsavedVoteOutlastsWindow(t *testing.T) {
	v := joined()
	saved := v.State()
	require.True(t, v.Vote(0, true, ballot(1, 1)).Yes)
	v = lease.LoadVoter(saved, "boot 1", 0, 0)
	windowOnFastClock := lease.VoteWindow * 11 / 9
	require.False(t, v.Grant(windowOnFastClock, true, ask("a", 1, 1)).Yes)
	require.True(t, v.Grant(lease.GrantDelay, true, ask("a", 1, 1)).Yes)
}
