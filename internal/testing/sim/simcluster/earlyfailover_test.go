package simcluster

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/policy"
)

// decisionRecord is one call of the policy.
type decisionRecord struct {
	at       time.Duration // since the fault
	reads    int           // DCS reads that the member had completed
	view     policy.View
	decision policy.Decision
}

// recordFault runs setup on five members in three sites, led by a. It then runs fault and returns the decisions of
// member c from then on.
func recordFault(t *testing.T, setup, fault string) (all []decisionRecord) {
	t.Helper()
	var w *World
	var began time.Duration
	play := NewScenario(Options{HeartbeatStream: true, Decide: func(v policy.View, c policy.Config) policy.Decision {
		d := policy.Decide(v, c)
		if w != nil && v.Self.Name == "c" {
			all = append(all, decisionRecord{at: w.Now() - began, reads: w.Node("c").agent.store.readCount, view: v, decision: d})
		}
		return d
	}}, true)
	t.Cleanup(func() { play.World().Close() })
	situation{}.do(t, play, "cluster a@east b@east c@west d@west e@north early=on synchronous_mode=quorum "+
		"synchronous_mode_strict=true synchronous_cross_site=remote_only; "+setup)
	w = play.World()
	began = w.Now()
	situation{}.do(t, play, fault)
	require.Empty(t, w.Violations())
	return all
}

// firstRecord returns the first record that satisfies match.
func firstRecord(t *testing.T, all []decisionRecord, match func(decisionRecord) bool) decisionRecord {
	t.Helper()
	i := slices.IndexFunc(all, match)
	require.GreaterOrEqual(t, i, 0, "no such decision")
	return all[i]
}

// peer returns the view of the named member.
func (r decisionRecord) peer(name string) policy.Peer {
	return r.view.Peers[slices.IndexFunc(r.view.Peers, func(p policy.Peer) bool { return p.Name == name })]
}

// While the leader is unreachable, a standby reads the DCS before each action, but not for each poll.
func TestEarlyFailoverReusesReads(t *testing.T) {
	all := recordFault(t, "slow-dcs c 100ms; run 31s", "cut a; cut b; run 2s")
	var actions []policy.Action
	reused := 0
	for i := 1; i < len(all)-1; i++ {
		previous, r, next := all[i-1], all[i], all[i+1]
		switch {
		case r.view.Lease.HolderUnreachableFor == 0:
		case r.reads > previous.reads:
			actions = append(actions, r.decision.Actions...)
		case len(r.decision.Actions) > 0:
			require.Greater(t, next.reads, r.reads, "%v was not decided again on a new read", r.decision.Actions)
		default:
			reused++
		}
	}
	require.Len(t, actions, 2)
	require.IsType(t, policy.Disconnect{}, actions[0])
	require.IsType(t, policy.Acquire{}, actions[1])
	require.GreaterOrEqual(t, reused, 3)
}

// An overdue heartbeat causes one DCS read before the leader counts as unreachable.
func TestOverdueHeartbeatReadsDCS(t *testing.T) {
	all := recordFault(t, "run 31s", "kill-agent a; run 2s")
	require.Len(t, all, 1)
	require.Less(t, all[0].at, 400*time.Millisecond)
	require.Zero(t, all[0].view.Lease.HolderUnreachableFor)
	require.Empty(t, all[0].decision.Actions)
}

// The poll of the leader's site runs while the loop waits for the DCS.
func TestLeaderSiteIsPolledDuringRead(t *testing.T) {
	all := recordFault(t, "slow-dcs c 800ms; run 30600ms", "cut a; cut b; run 4s")
	r := firstRecord(t, all, func(r decisionRecord) bool { return r.view.Lease.HolderUnreachableFor > 0 })
	require.True(t, r.peer("b").Polled)
	require.False(t, r.peer("b").Reachable)
}

// The response of a member whose last poll failed does not wait for the timeout of a member that is still down.
func TestReturningMemberIsNotDelayed(t *testing.T) {
	all := recordFault(t, "run 31s", "cut e c; cut a; cut b; run 1500ms; heal e; run 2s")
	r := firstRecord(t, all, func(r decisionRecord) bool { return r.peer("e").Reachable })
	require.Less(t, r.peer("e").Age, 100*time.Millisecond)
}
